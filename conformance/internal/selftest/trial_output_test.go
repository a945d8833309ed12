package selftest_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

func TestRetriedErrorsArePrintedOnlyIfTheCaseFails(t *testing.T) {
	const cause = "the connection was reset"
	// Each harness fails the first Acquire, which the suite repeats.
	withOneOutage := func(releaseFrees bool) suite.Harness {
		return faultyHarness(func(f *faultyBackend) {
			var failed atomic.Bool
			f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
				if !failed.Swap(true) {
					return backend.Lease{}, backend.Unavailable(errors.New(cause))
				}
				return f.Backend.Acquire(ctx, want)
			}
			if !releaseFrees {
				f.release = func(context.Context, backend.Lease) error { return nil }
			}
		})
	}
	if r := recordCase(t, withOneOutage(true), "release/frees"); r.failed || r.String() != "" {
		t.Errorf("want a sound backend to pass in silence\n%s", r)
	}
	r := recordCase(t, withOneOutage(false), "release/frees")
	if want := "repeated after unavailable: " + cause; !r.failed || !strings.Contains(r.String(), want) {
		t.Errorf("want a failure that says %q\n%s", want, r)
	}
}
