package move_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/faultlink"
)

// The old store grants the key and the new store refuses it. The caller's deadline passes while the
// grant is undone, so the caller may repeat the call.
func TestAcquireCanBeRepeatedAfterAnUnansweredUndo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from := faultlink.New(memory.New(nil))
		to := faultlink.New(memory.New(nil))
		from.Slow(2 * time.Millisecond)
		b := both(t, from, to)
		rival, err := to.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "rival", TTL: time.Minute})
		is(t, err, nil)

		want := backend.Lease{Key: "k", Owner: "caller", TTL: time.Minute, Start: time.Now()}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Millisecond)
		defer cancel()
		_, err = b.Acquire(ctx, want)
		is(t, err, context.DeadlineExceeded)

		is(t, to.Release(t.Context(), rival), nil)
		_, err = b.Acquire(t.Context(), want)
		is(t, err, nil)
	})
}
