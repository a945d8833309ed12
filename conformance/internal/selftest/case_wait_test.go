package selftest_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// noStartWaiter leaves Start unset in the grants of Wait.
type noStartWaiter struct{ *memory.Backend }

func (s noStartWaiter) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := s.Backend.Wait(ctx, want)
	got.Start = time.Time{}
	return got, err
}

func TestWaitMayReturnAGrantWithoutStart(t *testing.T) {
	h := suite.Harness{New: func(testing.TB) backend.Backend { return noStartWaiter{memory.New(nil)} }}
	for _, id := range []string{"wait/free", "line/many", "term/default", "longest/term"} {
		if r := recordCase(t, h, id); r.failed || r.skipped {
			t.Errorf("case %s did not hold\n%s", id, r)
		}
	}
}
