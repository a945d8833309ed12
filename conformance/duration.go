package conformance

import (
	"flag"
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

// caseBudget returns the time after which the context of a trial ends. No case makes a thousand calls in a row.
func (h Harness) caseBudget() time.Duration { return budget + 100*h.Term + 1000*h.pace.call }
