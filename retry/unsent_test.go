package retry_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/retry"
)

// In this test, no retry reaches the server. If the first attempt reached the server, it may have
// acquired the key, so the final error must not be marked Unsent.
func TestCallIsUnsentOnlyIfAllItsAttemptsAre(t *testing.T) {
	for _, unsent := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			d := backendtest.New(memory.New(nil))
			d.OnRequest(func(context.Context, backendtest.Call) error {
				return &backend.Error{Err: backend.ErrUnavailable, Unsent: unsent || len(d.Calls()) > 1}
			})
			b := retry.Middleware(retry.FullJitter(time.Millisecond, 100*time.Millisecond))(d)
			_, err := b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "a", TTL: time.Second})
			if got := backend.Unsent(err); got != unsent || len(d.Calls()) < 2 {
				t.Errorf("unsent after %d calls: got %v, want %v", len(d.Calls()), got, unsent)
			}
		})
	}
}
