package move_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/mutex"
)

// lateReleaseStore is a store whose first Release gets no answer, and takes effect only when the
// test calls deliver.
type lateReleaseStore struct {
	*memory.Backend
	firstReleaseErr func() error
	deliver         func()
}

func (s *lateReleaseStore) Release(ctx context.Context, l backend.Lease) error {
	if s.deliver != nil {
		return s.Backend.Release(ctx, l)
	}
	s.deliver = func() { _ = s.Backend.Release(context.Background(), l) }
	return s.firstReleaseErr()
}

// delayedUndoBackend is a move.Backend for testing a delayed rollback: its new store refuses one
// call, and the Release that undoes the old store's grant arrives late.
type delayedUndoBackend struct {
	*move.Backend
	oldStore *lateReleaseStore
	newStore *memory.Backend
}

// newDelayedUndoBackend returns a backend whose new store fails the nth call of op with the error
// refusal. The old store issues larger tokens, so after each grant the new store gets a second
// Acquire that raises the token.
func newDelayedUndoBackend(t *testing.T, op backend.Op, nth int, refusal error) delayedUndoBackend {
	old := &lateReleaseStore{Backend: memory.New(&memory.Options{After: 1000})}
	old.firstReleaseErr = func() error { return backend.ErrUnavailable }
	next := memory.New(nil)
	calls := 0
	refusing := beforeEachCall(next, func(called backend.Op) error {
		if called != op {
			return nil
		}
		calls++
		if calls == nth {
			return refusal
		}
		return nil
	})
	return delayedUndoBackend{mustNewMove(t, old, refusing), old, next}
}

// cancelDuringUndo returns a context that is cancelled while the rollback's Release is in flight to
// the old store.
func (r delayedUndoBackend) cancelDuringUndo(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	r.oldStore.firstReleaseErr = func() error {
		cancel()
		return ctx.Err()
	}
	return ctx
}

func newLease(owner string) backend.Lease {
	return backend.Lease{Key: "k", Owner: owner, TTL: time.Minute, Start: time.Now()}
}

// The Release that rolls back a refused Acquire gets no answer. It could still arrive, free a new
// grant to the same owner, and let in a process that uses only the old store. So each retry by that
// owner must be refused.
func TestAcquireIsRefusedAgainAfterAnUnansweredUndo(t *testing.T) {
	for name, nth := range map[string]int{"the request is refused": 1, "the raise is refused": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newDelayedUndoBackend(t, backend.OpAcquire, nth, backend.ErrHeld)
				want := newLease("caller")
				_, err := r.Acquire(r.cancelDuringUndo(t), want)
				wantErr(t, err, context.Canceled)

				// Retry twice, since the reply with the refusal may get lost too.
				for range 2 {
					_, err = r.Acquire(t.Context(), want)
					wantErr(t, err, backend.ErrHeld)
					testFleet{t: t}.wantKeyFree(r.oldStore)
				}
			})
		})
	}
}

func TestTransferIsRefusedAgainAfterAnUnansweredUndo(t *testing.T) {
	for op, refusal := range map[backend.Op]error{backend.OpTransfer: backend.ErrLost, backend.OpAcquire: backend.ErrHeld} {
		t.Run(string(op), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newDelayedUndoBackend(t, op, 1, refusal)
				from, err := mustNewMove(t, r.oldStore, r.newStore).Acquire(t.Context(), newLease("exporter"))
				wantErr(t, err, nil)
				// Lock another key to advance the old store's counter. The stores' tokens then
				// differ again, so Transfer has to raise one of them.
				_, err = r.oldStore.Acquire(t.Context(), backend.Lease{Key: "other", Owner: "o", TTL: time.Minute})
				wantErr(t, err, nil)

				to := newLease("importer")
				_, err = r.Transfer(r.cancelDuringUndo(t), from, to)
				wantErr(t, err, context.Canceled)
				_, err = r.Transfer(t.Context(), from, to)
				wantErr(t, err, backend.ErrLost)
				testFleet{t: t}.wantKeyFree(r.oldStore)
			})
		})
	}
}

func TestUnansweredUndoNeitherBlocksNorFreesTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newDelayedUndoBackend(t, backend.OpAcquire, 1, backend.ErrHeld)
		f := testFleet{t: t}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // far less than a term
		defer cancel()
		wantErr(t, f.newSession(r.Backend).Mutex("k").Lock(ctx), nil)

		r.oldStore.deliver()
		wantErr(t, f.newSession(r.oldStore).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)
	})
}

func TestAcquireReturnsErrHeldEvenIfAPrecautionaryUndoFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newDelayedUndoBackend(t, backend.OpAcquire, 1, backend.ErrHeld)
		// The rival's lease makes Acquire ask the new store first.
		_, err := r.newStore.Acquire(t.Context(), newLease("rival"))
		wantErr(t, err, nil)
		_, err = r.Acquire(t.Context(), newLease("caller"))
		wantErr(t, err, backend.ErrHeld)
	})
}

func TestPendingUndoIsRememberedForOneTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newDelayedUndoBackend(t, backend.OpAcquire, 1, backend.ErrHeld)
		want := newLease("caller")
		_, err := r.Acquire(t.Context(), want)
		wantErr(t, err, backend.ErrUnavailable)

		time.Sleep(want.TTL - time.Millisecond)
		_, err = r.Acquire(t.Context(), want)
		wantErr(t, err, backend.ErrHeld)

		time.Sleep(2 * time.Millisecond)
		if n := r.SpentOwners(); n != 0 {
			t.Errorf("%d owners are remembered, want none", n)
		}
	})
}
