package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

// outputFor returns what a run prints for these events, which arrive a second apart.
func outputFor(t *testing.T, lines ...string) (printed string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		in, events := io.Pipe()
		go func() {
			for _, line := range lines {
				if pause, err := time.ParseDuration(line); err == nil {
					time.Sleep(pause)
					continue
				}
				time.Sleep(time.Second)
				io.WriteString(events, line+"\n")
			}
			events.Close()
		}()
		var out strings.Builder
		r := newReport(&out)
		if err := readEvents(r, in); err != nil {
			t.Error(err)
		}
		r.summarize("go test", false)
		printed = out.String()
	})
	return printed
}

func TestReportShowsOnlyFailuresAsTheyHappen(t *testing.T) {
	got := outputFor(t,
		`{"Action":"start","Package":"a"}`,
		`{"Action":"run","Package":"a","Test":"TestGood"}`,
		`{"Action":"output","Package":"a","Test":"TestGood","Output":"connection refused\n"}`,
		`{"Action":"pass","Package":"a","Test":"TestGood"}`,
		`{"Action":"run","Package":"a","Test":"TestBad"}`,
		`{"Action":"output","Package":"a","Test":"TestBad","Output":"=== RUN   TestBad\n"}`,
		`{"Action":"output","Package":"a","Test":"TestBad","Output":"    a_test.go:7: got 1, want 2\n"}`,
		`{"Action":"fail","Package":"a","Test":"TestBad"}`,
		`{"Action":"output","Package":"a","Output":"FAIL\ta\t0.1s\n"}`,
		`{"Action":"fail","Package":"a"}`,
		`{"Action":"start","Package":"b"}`,
		`{"Action":"run","Package":"b","Test":"TestLeft"}`,
		`{"Action":"output","Package":"b","Test":"TestLeft","Output":"    suite.go:9: not checked: no server\n"}`,
		`{"Action":"skip","Package":"b","Test":"TestLeft"}`,
		`{"Action":"output","Package":"b","Output":"ok  \tb\t0.1s\n"}`,
		`{"Action":"pass","Package":"b"}`,
	)
	want := `
==== a TestBad
    a_test.go:7: got 1, want 2

FAIL	a	0.1s
ok  	b	0.1s

Took 16s.
Could not be checked here:
     1 × no server
SKIPS=1 names each of these, with its reason.
To repeat what failed:
  go test -run '^TestBad$' a
1 passed, 1 failed, 1 skipped
`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestRunningTestIsNamedEvery15Seconds(t *testing.T) {
	got := outputFor(t,
		"20s",
		`{"Action":"start","Package":"m/a"}`,
		`{"Action":"run","Package":"m/a","Test":"TestOuter"}`,
		`{"Action":"run","Package":"m/a","Test":"TestOuter/first"}`,
		`{"Action":"run","Package":"m/a","Test":"TestOuter/second"}`,
		`{"Action":"pause","Package":"m/a","Test":"TestOuter/first"}`,
		"30s",
	)
	want := `     15s  0 passed, 0 failed; now building
     30s  0 passed, 0 failed; now a (TestOuter/second for 6s)
     45s  0 passed, 0 failed; now a (TestOuter/second for 21s)
`
	if !strings.HasPrefix(got, want) {
		t.Errorf("got:\n%s\nwant first:\n%s", got, want)
	}
}

// An early exit, a race in a passing test and a build error are failures, although no test reports
// them.
func TestReportShowsFailuresOutsideTests(t *testing.T) {
	got := outputFor(t,
		`{"Action":"build-output","ImportPath":"a","Output":"a.go:1: syntax error\n"}`,
		`{"Action":"build-fail","ImportPath":"a"}`,
		`{"Action":"output","Package":"a","Output":"FAIL\ta [build failed]\n"}`,
		`{"Action":"fail","Package":"a"}`,
		`{"Action":"start","Package":"b"}`,
		`{"Action":"run","Package":"b","Test":"TestRace"}`,
		`{"Action":"output","Package":"b","Test":"TestRace","Output":"WARNING: DATA RACE\n"}`,
		`{"Action":"pass","Package":"b","Test":"TestRace"}`,
		`{"Action":"run","Package":"b","Test":"TestKilled"}`,
		`{"Action":"output","Package":"b","Test":"TestKilled","Output":"    b_test.go:3: begins\n"}`,
		`{"Action":"output","Package":"b","Output":"signal: killed\n"}`,
		`{"Action":"fail","Package":"b"}`,
	)
	for _, want := range []string{
		"==== a\na.go:1: syntax error\n", "==== b, a race while TestRace passed\nWARNING: DATA RACE\n",
		"==== b TestKilled, which did not end\n    b_test.go:3: begins\n", "==== b\nsignal: killed\n", "1 passed, 2 failed,",
		"  go test a\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got:\n%s\nwant in it:\n%s", got, want)
		}
	}
}

func TestHangIsShownWithItsStacks(t *testing.T) {
	got := outputFor(t,
		`{"Action":"start","Package":"a"}`,
		`{"Action":"run","Package":"a","Test":"TestHangs"}`,
		`{"Action":"run","Package":"a","Test":"TestGood"}`,
		`{"Action":"output","Package":"a","Test":"TestGood","Output":"SIGQUIT: quit\n"}`,
		`{"Action":"pass","Package":"a","Test":"TestGood"}`,
		`{"Action":"fail","Package":"a"}`,
	)
	if !strings.Contains(got, "==== a TestHangs, which did not end\n") || !strings.Contains(got, "SIGQUIT: quit\n") {
		t.Errorf("got:\n%s\nwant the test's name and the stacks", got)
	}
}

// A crash must count as one failure of the whole package. The panic may come from a goroutine of an
// earlier test, so rerunning a single test may not reproduce it.
func TestCrashIsOneFailureOfThePackage(t *testing.T) {
	got := outputFor(t,
		`{"Action":"start","Package":"a"}`,
		`{"Action":"run","Package":"a","Test":"TestPaused"}`,
		`{"Action":"pause","Package":"a","Test":"TestPaused"}`,
		`{"Action":"run","Package":"a","Test":"TestRunning"}`,
		`{"Action":"output","Package":"a","Test":"TestRunning","Output":"=== its own line\n"}`,
		`{"Action":"fail","Package":"a"}`,
	)
	want := `
==== a TestRunning, which did not end
=== its own line

a has ended early. Its tests that had not begun are not counted.

Took 6s.
Could not be checked here:
     2 × its package has ended early
SKIPS=1 names each of these, with its reason.
To repeat what failed:
  go test a
0 passed, 1 failed, 2 skipped
`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestSkipInABubbleDoesNotCountAsPassed(t *testing.T) {
	r := newReport(io.Discard)
	r.add(event{Action: "start", Package: "a"})
	r.add(event{Action: "output", Package: "a", Test: "TestA", Output: "    a_test.go:1: " + effort.LeftToFull + ": a load\n"})
	r.add(event{Action: "pass", Package: "a", Test: "TestA"})
	if got, want := r.runPatternsForMakeFull(), "a ^TestA$\n"; r.passed != 0 || got != want {
		t.Errorf("%d passed and %q is left to make full, want 0 and %q", r.passed, got, want)
	}
}
