package main

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

func addSkippedTest(r *report, pkg, name, why string) {
	r.add(event{Action: "start", Package: pkg})
	r.add(event{Action: "output", Package: pkg, Test: name, Output: "    a_test.go:1: " + why + "\n"})
	r.add(event{Action: "skip", Package: pkg, Test: name})
}

// summaryOfSkips returns the summary of a fake test run, which contains three runs of the
// conformance suite and each kind of skip.
func summaryOfSkips(t *testing.T, listAll bool) string {
	var out strings.Builder
	synctest.Test(t, func(*testing.T) {
		r := newReport(&out)
		addSkippedTest(r, "a", "TestFlavours", effort.LeftToFull+": flavours")
		addSkippedTest(r, "a", "TestStorm", effort.LeftToLong+": storms")
		addSkippedTest(r, "a", "TestOdd", "an unknown reason")
		addSkippedTest(r, "a", "TestKill/redis7", "not checked: no server")
		addSkippedTest(r, "b", "TestKill/redis7", "not checked: no server")

		addSkippedTest(r, "a", "TestSuite/fault/crash", "not applicable: Faults.Crash can't happen to the backend")
		addSkippedTest(r, "b", "TestSuite/redis7/fault/crash", "not checked: set Faults.Crash")
		addSkippedTest(r, "b", "TestQuorum/fault/crash", "not checked: set Faults.Crash")

		addSkippedTest(r, "a", "TestSuite/fault/clock", "not checked: set Faults.MoveClock")
		r.add(event{Action: "pass", Package: "a", Test: "TestOther/fault/clock"})
		addSkippedTest(r, "b", "TestQuorum/fault/clock", "not checked: the machine stalled")

		addSkippedTest(r, "a", "TestSuite/park/once", "not offered: the backend has no Parker")
		addSkippedTest(r, "b", "TestQuorum/park/once", "not offered: the backend has no Parker")
		r.summarize("go test", listAll)
	})
	return out.String()
}

func TestSummarySeparatesOtherTargetsFromUncheckedTests(t *testing.T) {
	want := `
Took 0s.
Left to other targets:
     1 for make full
     1 for make long
     1 of the suite's cases, for its runs under faults in make full and make long (3 skips)
Not for every backend:
     1 of the suite's cases, which passed where the harness has the means for them
     1 with nothing to check, such as a call that a backend does not offer (2 skips)
Could not be checked here:
     1 × an unknown reason
     2 × no server
     1 × the machine stalled
SKIPS=1 names each of these, with its reason.
1 passed, 0 failed, 12 skipped
`
	if got := summaryOfSkips(t, false); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestListNamesEachCaseOnce(t *testing.T) {
	got := summaryOfSkips(t, true)
	for _, want := range []string{"fault/crash", " fault/crash: not checked: set Faults.Crash\n", "park/once", "a TestStorm: ", "a TestKill/redis7: ", "b TestKill/redis7: "} {
		if n := strings.Count(got, want); n != 1 {
			t.Errorf("got %q %d times, want once in:\n%s", want, n, got)
		}
	}
}
