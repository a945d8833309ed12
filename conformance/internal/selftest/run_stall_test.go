package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// refusingHarness makes Acquire run before() and return ErrSplit, in the given number of trials.
func refusingHarness(trials int, before func()) suite.Harness {
	made := 0
	return faultyHarness(func(f *faultyBackend) {
		if made++; made <= trials {
			f.acquire = func(context.Context, backend.Lease) (backend.Lease, error) {
				before()
				return backend.Lease{}, backend.ErrSplit
			}
		}
	})
}

func TestStallAloneBreaksNoRule(t *testing.T) {
	const minor, major = 100 * time.Millisecond, 2 * time.Second
	for name, tc := range map[string]struct {
		failures int
		stalls   []time.Duration // one for each trial that is expected
		want     string
	}{
		"no stall":                         {failures: 1, stalls: []time.Duration{0}, want: "broken"},
		"a stall, and no failure":          {failures: 0, stalls: []time.Duration{major}, want: "held"},
		"one failure in a stall":           {failures: 1, stalls: []time.Duration{minor, 0}, want: "held"},
		"two failures in stalls":           {failures: 2, stalls: []time.Duration{major, minor, major}, want: "held"},
		"a failure that outlasts a stall":  {failures: 2, stalls: []time.Duration{major, 0}, want: "broken"},
		"failures on a busy machine":       {failures: 3, stalls: []time.Duration{minor, minor, minor}, want: "broken"},
		"failures on a machine that stops": {failures: 3, stalls: []time.Duration{major, minor, minor}, want: "not checked"},
	} {
		t.Run(name, func(t *testing.T) {
			h, trials := refusingHarness(tc.failures, func() {}), 0
			open := h.New
			h.New = func(t testing.TB) backend.Backend { trials++; return open(t) }
			r := recordCase(t, suite.WithStalls(h, func() time.Duration { return tc.stalls[trials-1] }), "release/frees")
			got := "held"
			if r.failed {
				got = "broken"
			} else if r.skipped {
				got = "not checked"
			}
			if got != tc.want || trials != len(tc.stalls) || strings.Contains(r.String(), "broken rule") != r.failed {
				t.Errorf("got %s after %d trials, want %s after %d\n%s", got, trials, tc.want, len(tc.stalls), r)
			}
		})
	}
}

// A backend may reject a lease that expires during Acquire. The case must then retry with a longer
// TTL, and pass.
func TestReadLeaseMayExpireDuringAcquire(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if want.Reader && want.TTL <= 200*time.Millisecond {
				time.Sleep(want.TTL)
				return backend.Lease{}, errors.New("too late")
			}
			return f.Backend.Acquire(ctx, want)
		}
	})
	for _, id := range []string{"share/dead-reader", "share/live-reader"} {
		if r := recordCase(t, h, id); r.failed || r.skipped {
			t.Errorf("%s did not hold\n%s", id, r)
		}
	}
}

// On a slow backend, a lease may expire during a repeated Acquire. The case must still pass.
func TestLeasesMayExpireDuringSlowCalls(t *testing.T) {
	slow := hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		sleep.For(ctx, 100*time.Millisecond)
		return c.Next(ctx)
	})
	h := suite.Harness{New: func(t testing.TB) backend.Backend { return slow(newMemory(t)) }}
	for range effort.Rounds(40) {
		if r := recordCase(t, h, "history/lapses"); r.failed {
			t.Fatal(r)
		}
	}
}

// withLongStalls makes the suite believe that the machine has stalled in each trial.
func withLongStalls(h suite.Harness) suite.Harness {
	return suite.WithStalls(h, func() time.Duration { return time.Minute })
}

func TestStallDoesNotExcuseWhatItCannotCause(t *testing.T) {
	for _, id := range []string{
		"exclusion/one-holder", "exclusion/simultaneous", "term/lasts", "expiry/calls", "tokens/over-release", "raise/larger",
		"clock/back", "raise/smaller", "renew/foreign", "acquire/grant", "acquire/start", "acquire/repeat",
		"renew/repeat", "renew/keeps-token", "release/taken", "inspect/holder", "list/held", "list/prefix", "errors/kinds",
		"errors/text", "input/ttl", "cancel/dead-context", "transfer/once", "history/orders", "lost/acquire", "release/frees",
	} {
		planted := slices.DeleteFunc(allPlantedFaults(), func(p plantedFault) bool { return p.id != id })
		if len(planted) == 0 {
			t.Errorf("no fault is planted for %s", id)
		}
		for _, p := range planted {
			if r := recordCase(t, withLongStalls(p.harness()), id); !r.failed {
				t.Errorf("%s has excused %s\n%s", id, p.fault, r)
			}
		}
	}
	for _, id := range []string{"store/newest", "store/replace", "store/records", "store/delete-atomic", "store/scan-prefix"} {
		if len(storeMistakes[id]) == 0 {
			t.Errorf("no mistake is planted for %s", id)
		}
		for _, m := range storeMistakes[id] {
			if r := recordCase(t, withLongStalls(casHarness(m)), id); !r.failed {
				t.Errorf("%s has excused a store that %s\n%s", id, m, r)
			}
		}
	}
}

// A scenario is repeated if a call takes most of its term. The answer of that call still counts.
func TestSlowCallWithAWrongAnswerIsNotRepeated(t *testing.T) {
	for id, c := range map[string]struct {
		op  backend.Op
		err error
	}{
		"term/ends":     {op: backend.OpAcquire, err: backend.ErrHeld},
		"park/renew":    {op: backend.OpRenew, err: backend.ErrLost},
		"park/transfer": {op: backend.OpTransfer, err: backend.ErrLost},
	} {
		var erred atomic.Bool
		errsOnce := hookLayer(func(ctx context.Context, call backend.Call) (backend.Reply, error) {
			if call.Op != c.op || erred.Swap(true) {
				return call.Next(ctx)
			}
			time.Sleep(120 * time.Millisecond)
			return backend.Reply{}, c.err
		})
		h := suite.Harness{New: func(t testing.TB) backend.Backend { return errsOnce(newMemory(t)) }}
		if r := recordCase(t, withLongStalls(h), id); !r.failed {
			t.Errorf("%s has excused %v\n%s", id, c.err, r)
		}
	}
}

func TestStallExcusesALossOnlyAfterTheTerm(t *testing.T) {
	for delay, wantBroken := range map[time.Duration]bool{10 * time.Second: true, 21 * time.Second: false} {
		h := faultyHarness(func(f *faultyBackend) {
			f.renew = func(context.Context, backend.Lease) error {
				time.Sleep(delay)
				return backend.ErrLost
			}
		})
		if r := recordCase(t, withLongStalls(h), "renew/repeat"); r.failed != wantBroken {
			t.Errorf("ErrLost after %v of a term of 20 s: broken is %v, want %v\n%s", delay, r.failed, wantBroken, r)
		}
	}
}

// A client library may repeat a request whose reply a stall has delayed.
func TestStallExcusesTheAnswerToARepeatedRequest(t *testing.T) {
	repeats := hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease || c.Op == backend.OpRevoke {
			_, _ = c.Next(ctx)
			time.Sleep(time.Second)
		}
		return c.Next(ctx)
	})
	h := suite.Harness{New: func(t testing.TB) backend.Backend { return repeats(newMemory(t)) }}
	for _, id := range []string{"park/revoke", "park/waiter", "park/release", "wait/release", "exclusion/contention"} {
		if r := recordCase(t, withLongStalls(h), id); r.failed {
			t.Errorf("%s fails\n%s", id, r)
		}
	}
}

func TestStallExcusesNoTokenBelowItsFloor(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			want.Token = 0
			return f.Backend.Acquire(ctx, want)
		}
	})
	if r := recordCase(t, withLongStalls(h), "model/leases"); !r.failed {
		t.Errorf("the model has excused a backend that ignores floors\n%s", r)
	}
}

// The store is so slow that the case outlasts a term. A stall then excuses most wrong answers,
// since a sweep may have removed the record.
func TestStallExcusesNoStaleSwap(t *testing.T) {
	h := casHarness("replaces any version")
	open := h.New
	h.New = func(t testing.TB) backend.Backend {
		b := open(t)
		h.Faults.Slow(t, b, 8*time.Second)
		return b
	}
	r := recordCase(t, withLongStalls(h), "store/many-writes")
	if !r.failed || !strings.Contains(r.String(), "want cas.ErrConflict") {
		t.Errorf("a Swap with a stale version has not failed the case\n%s", r)
	}
}

// A long stall lets earlier leases expire, so a grant to another owner must not fail the case.
func TestSecondGrantAfterAStallDoesNotFailTheCase(t *testing.T) {
	for _, id := range []string{
		"exclusion/one-holder", "raise/foreign", "renew/extends", "transfer/holder", "share/together", "share/tokens", "endings/nothing-stays",
		"owners/whole", "raise/smaller", "renew/foreign",
	} {
		for nth := range int64(12) {
			h := faultyHarness(func(f *faultyBackend) {
				var calls atomic.Int64
				f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
					if calls.Add(1) == nth+1 {
						time.Sleep(21 * time.Second)
					}
					return f.Backend.Acquire(ctx, want)
				}
			})
			if r := recordCase(t, withLongStalls(h), id); r.failed {
				t.Errorf("%s fails after a stall in Acquire %d\n%s", id, nth+1, r)
			}
		}
	}
}

// stopProcess stalls this process for a fifth of a second.
func stopProcess() {
	// Ignore the error: if the process is not stopped, the calling test fails.
	_ = exec.Command("sh", "-c", fmt.Sprintf("kill -STOP %d; sleep 0.2; kill -CONT %[1]d", os.Getpid())).Run()
}

func TestStoppedProcessIsNoticed(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("not checked: Windows has no SIGSTOP")
	}
	out, passed := runCasesInChild(t, "/^release$/^frees$", "stopped")
	for _, line := range []string{" cases take about ", "give go test -timeout ", "not counted (longest stall of the machine: ", "1 cases kept, 0 broken"} {
		if !passed || !strings.Contains(out, line) {
			t.Errorf("passed: %v; it should say %q\n%s", passed, line, out)
		}
	}
}

func TestSuiteEndsBeforeGoTestsTimeOut(t *testing.T) {
	h := suite.WithDeadline(faultyHarness(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, ctx.Err()
		}
	}), time.Now().Add(50*time.Millisecond))
	for _, id := range []string{"release/frees", "release/repeat"} { // time runs out in the first
		r := &recorder{TB: t}
		r.check(h, id)
		if r.failed || !r.skipped || !strings.Contains(r.String(), "not checked: go test's -timeout left no time") {
			t.Errorf("case %s was not skipped for lack of time\n%s", id, r)
		}
	}
}
