package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/history"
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

func TestWarningIgnoresOnlyTheContextErrorOfACancelledCall(t *testing.T) {
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	endsSoon, cancel := context.WithTimeout(t.Context(), time.Second/2)
	defer cancel()
	duplicate := errors.New("duplicate key")
	for name, c := range map[string]struct {
		ctx       context.Context
		err, want error
	}{
		"cancelled":                        {cancelled, context.Canceled, nil},
		"ended early by the server":        {endsSoon, context.DeadlineExceeded, nil},
		"cancelled, another error":         {cancelled, duplicate, duplicate},
		"near its deadline, another error": {endsSoon, duplicate, duplicate},
		"not cancelled, a context's error": {t.Context(), context.Canceled, context.Canceled},
	} {
		var h history.History
		call := h.Begin("client", "acquire", backend.Lease{Key: "k", Owner: "o", TTL: time.Hour})
		h.End(c.ctx, call, backend.Lease{}, c.err)
		if got := h.LockError(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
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
