package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/distmutex/distmutex/backend"
)

// failsFirstRefusal returns err in place of the first ErrHeld.
func failsFirstRefusal(err error) func(*faultyBackend) {
	return func(f *faultyBackend) {
		refusals := 0
		f.onRefusal(func(_ context.Context, _ backend.Lease, held error) (backend.Lease, error) {
			if refusals++; refusals == 1 {
				return backend.Lease{}, err
			}
			return backend.Lease{}, held
		})
	}
}

// exceedsFloors makes an Acquire that raises the token grant more than the requested floor.
func exceedsFloors(f *faultyBackend) {
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		if want.Token > f.latestGrant(want.Key).Token {
			want.Token += 7
		}
		return f.Backend.Acquire(ctx, want)
	}
}

func init() {
	guestHarnesses["raw error"] = faultyHarness(failsFirstRefusal(errors.New("duplicate key")))
	guestHarnesses["own time-out"] = faultyHarness(failsFirstRefusal(fmt.Errorf("duplicate key: %w", context.DeadlineExceeded)))
	guestHarnesses["marked error"] = faultyHarness(failsFirstRefusal(backend.Unavailable(errors.New("duplicate key"))))
	guestHarnesses["exceeds floors"] = faultyHarness(exceedsFloors)
}

func TestReportWarnsOfAnErrorThatWouldEndALock(t *testing.T) {
	for name, want := range map[string]bool{"raw error": true, "own time-out": true, "marked error": false} {
		out, passed := runCasesInChild(t, "/^exclusion$/^one-holder$", name)
		for _, words := range []string{"with 1 WARNING", "duplicate key"} {
			if !passed || containsWords(reportText(out), words) != want {
				t.Errorf("%s passed: %v; it should say %q: %v\n%s", name, passed, words, want, out)
			}
		}
	}
}

func TestBackendThatExceedsFloorsPassesWithAQuorumNote(t *testing.T) {
	for name, want := range map[string]bool{"exceeds floors": true, "sound": false} {
		out, passed := runCasesInChild(t, "/^(raise|tokens)$", name)
		if !passed || containsWords(out, "must reach a floor exactly") != want {
			t.Errorf("%s passed: %v; it should speak of floors: %v\n%s", name, passed, want, out)
		}
	}
}
