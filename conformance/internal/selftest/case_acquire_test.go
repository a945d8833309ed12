package selftest_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

func TestLeaseExpiryDuringAStallDoesNotFailTheCase(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.release = func(ctx context.Context, held backend.Lease) error {
			time.Sleep(2 * time.Second)
			return f.Backend.Release(ctx, held)
		}
	})
	if r := recordCase(t, h, "acquire/grant"); r.failed || r.skipped {
		t.Errorf("a sound backend did not pass\n%s", r)
	}
}
