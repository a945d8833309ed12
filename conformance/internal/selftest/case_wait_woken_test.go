package selftest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// slowWrites makes each grant and each release wait for a disk. Refusals stay instant.
func slowWrites(f *faultyBackend) {
	const disk = 25 * time.Millisecond
	for _, verb := range []*func(context.Context, backend.Lease) (backend.Lease, error){&f.acquire, &f.wait} {
		call := *verb
		*verb = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := call(ctx, want)
			if err == nil && got.TTL > 0 {
				time.Sleep(disk)
			}
			return got, err
		}
	}
	release := f.release
	f.release = func(ctx context.Context, held backend.Lease) error {
		time.Sleep(disk)
		return release(ctx, held)
	}
}

// pollsEvery returns a fault that slows writes down, and makes Wait poll at the given interval.
func pollsEvery(every time.Duration) func(*faultyBackend) {
	return func(f *faultyBackend) {
		f.wait = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			for {
				if got, err := f.Backend.Acquire(ctx, want); !errors.Is(err, backend.ErrHeld) {
					return got, err
				}
				time.Sleep(every)
			}
		}
		slowWrites(f)
	}
}

func TestWakeUpCaseIsSkippedIfWritesAreSlow(t *testing.T) {
	if r := recordCase(t, faultyHarness(slowWrites), "wait/woken"); r.failed || !r.skipped || !strings.Contains(r.String(), "writes take so long") {
		t.Errorf("want the case skipped for its slow writes\n%s", r)
	}
}

func TestPollingIsFoundBehindSlowWrites(t *testing.T) {
	for _, every := range []time.Duration{100 * time.Millisecond, time.Second} {
		if r := recordCase(t, faultyHarness(pollsEvery(every)), "wait/woken"); !r.failed {
			t.Errorf("a backend that only polls every %v did not fail, though its harness says Wakes\n%s", every, r)
		}
	}
}
