package conformance

import (
	"flag"
	"fmt"
	"strconv"
	"testing"
	"time"
)

// deadlineOf returns the time at which the suite stops checking, or zero if go test has no time-out.
// The rest is for the cases' clean-up and the report.
func deadlineOf(t *testing.T) time.Time {
	end, ok := t.Deadline()
	if !ok {
		return time.Time{}
	}
	return end.Add(-min(time.Minute, time.Until(end)/4))
}

func (h Harness) pastDeadline() bool { return !h.deadline.IsZero() && !time.Now().Before(h.deadline) }

// runsAlone reports whether no other case may run at the same time as c.
func (h Harness) runsAlone(c check) bool {
	return h.Around != nil || c.needs&(faults|skipping) != 0 || c.needs&counting != 0 && h.Faults.CutOff != nil
}

// parallelism returns the value of go test's -parallel.
func parallelism() int {
	n := 1
	if f := flag.Lookup("test.parallel"); f != nil {
		n, _ = strconv.Atoi(f.Value.String())
	}
	return max(n, 1)
}

// runsBeside reports whether c runs in the background of the following groups.
func (h Harness) runsBeside(c check) bool {
	return c.needs&lengthy != 0 && h.Around == nil && parallelism() > 1
}

// forecast says how long a run of all cases will take.
func (h Harness) forecast() string {
	text := fmt.Sprintf("%d cases", len(h.cases()))
	if h.Around == nil {
		parallel := parallelism()
		text += fmt.Sprintf(" take about %v on a quick store with -parallel %d", h.estimate(max(parallel, 1)).Round(5*time.Second), parallel)
	} else {
		text += " take a few seconds if Harness.Around runs them in virtual time"
	}
	if !h.deadline.IsZero() {
		text += fmt.Sprintf("; the run fails as incomplete if any are left after %v", time.Until(h.deadline).Round(time.Second))
	}
	return text
}

// estimate adds up the waiting in the cases that the harness can run. The figures are rough:
// a case lets about three terms pass, and a fault takes about a second.
func (h Harness) estimate(parallel int) (total time.Duration) {
	for _, g := range groupsOf(checks()) {
		var together, longest time.Duration
		for _, c := range g.cases {
			if h.Faults.missing(c.needs, h.Peer != nil) != (finding{}) {
				continue
			}
			d := 100 * time.Millisecond
			if c.needs&faults != 0 {
				d = time.Second
			}
			if c.needs&expiry != 0 && !h.NoExpiry {
				d += 3*h.Term + h.Late
			}
			if h.runsAlone(c) {
				total += d
			} else {
				together, longest = together+d, max(longest, d)
			}
		}
		total += max(longest, together/time.Duration(parallel))
	}
	return total
}
