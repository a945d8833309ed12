package suite

import (
	"flag"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// deadlineOf returns when the suite stops checking, or zero if go test has no time-out. That is
// shortly before go test's deadline, to leave time for the cases' clean-up and the report.
func deadlineOf(t *testing.T) time.Time {
	end, ok := t.Deadline()
	if !ok {
		return time.Time{}
	}
	return end.Add(-min(time.Minute, time.Until(end)/4))
}

// runsAlone reports whether no other case may run at the same time as c.
func (h Harness) runsAlone(c check) bool {
	return h.Around != nil || c.needs&(needAnyFault|needTimeJump|runExclusively) != 0 || c.needs&mayUseCutOff != 0 && h.Faults.CutOff != nil
}

// parallelism returns the value of go test's -parallel.
func parallelism() int {
	n := 1
	if f := flag.Lookup("test.parallel"); f != nil {
		n, _ = strconv.Atoi(f.Value.String())
	}
	return max(n, 1)
}

// isShortRun reports whether go test runs with -short, which leaves out checks that only take time.
func isShortRun() bool { return testing.Short() }

// runsInBackground reports whether c keeps running while later groups of cases run.
func (h Harness) runsInBackground(c check) bool {
	return c.needs&runInBackground != 0 && h.Around == nil && parallelism() > 1
}

// caseGroup holds the cases whose ids begin with its name.
type caseGroup struct {
	name  string
	cases []check
}

func groupsOf(cases []check) (all []caseGroup) {
	for _, c := range cases {
		name, _, _ := strings.Cut(c.id, "/")
		i := slices.IndexFunc(all, func(g caseGroup) bool { return g.name == name })
		if i < 0 {
			i, all = len(all), append(all, caseGroup{name: name})
		}
		all[i].cases = append(all[i].cases, c)
	}
	return all
}
