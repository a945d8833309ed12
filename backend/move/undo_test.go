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

// lateRelease is a store whose first Release gets no answer, and arrives only with deliver.
type lateRelease struct {
	*memory.Backend
	fail    func() error // gives the error of that call
	deliver func()
}

func (s *lateRelease) Release(ctx context.Context, l backend.Lease) error {
	if s.deliver != nil {
		return s.Backend.Release(ctx, l)
	}
	s.deliver = func() { _ = s.Backend.Release(context.Background(), l) }
	return s.fail()
}

// lostRace is a move whose new store refuses one call, and whose undo in the old store is late.
type lostRace struct {
	*move.Backend
	old  *lateRelease
	next *memory.Backend
}

// loseRace has the new store answer the nth call of op with refusal. The old store's tokens are larger,
// so a grant of the new one is followed by an Acquire that raises it.
func loseRace(t *testing.T, op backend.Op, nth int, refusal error) lostRace {
	old := &lateRelease{Backend: memory.New(&memory.Options{After: 1000})}
	old.fail = func() error { return backend.ErrUnavailable }
	next := memory.New(nil)
	calls := 0
	refusing := before(next, func(called backend.Op) error {
		if called != op {
			return nil
		}
		calls++
		if calls == nth {
			return refusal
		}
		return nil
	})
	return lostRace{both(t, old, refusing), old, next}
}

// endsDuringUndo returns a context that is cancelled while the undo has no answer.
func (r lostRace) endsDuringUndo(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	r.old.fail = func() error {
		cancel()
		return ctx.Err()
	}
	return ctx
}

func attemptOf(owner string) backend.Lease {
	return backend.Lease{Key: "k", Owner: owner, TTL: time.Minute, Start: time.Now()}
}

// The late undo would free a grant to the same owner, and let in a process that uses only the old store.
func TestAcquireIsRefusedAgainAfterAnUnansweredUndo(t *testing.T) {
	for name, nth := range map[string]int{"the request is refused": 1, "the raise is refused": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := loseRace(t, backend.OpAcquire, nth, backend.ErrHeld)
				want := attemptOf("caller")
				_, err := r.Acquire(r.endsDuringUndo(t), want)
				is(t, err, context.Canceled)

				for range 2 { // the refusal may get lost too
					_, err = r.Acquire(t.Context(), want)
					is(t, err, backend.ErrHeld)
					fleet{t: t}.isFree(r.old)
				}
			})
		})
	}
}

func TestTransferIsRefusedAgainAfterAnUnansweredUndo(t *testing.T) {
	for op, refusal := range map[backend.Op]error{backend.OpTransfer: backend.ErrLost, backend.OpAcquire: backend.ErrHeld} {
		t.Run(string(op), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := loseRace(t, op, 1, refusal)
				from, err := both(t, r.old, r.next).Acquire(t.Context(), attemptOf("exporter"))
				is(t, err, nil)
				// Another key takes a token, so the stores differ again, and the transfer needs a raise.
				_, err = r.old.Acquire(t.Context(), backend.Lease{Key: "other", Owner: "o", TTL: time.Minute})
				is(t, err, nil)

				to := attemptOf("importer")
				_, err = r.Transfer(r.endsDuringUndo(t), from, to)
				is(t, err, context.Canceled)
				_, err = r.Transfer(t.Context(), from, to)
				is(t, err, backend.ErrLost)
				fleet{t: t}.isFree(r.old)
			})
		})
	}
}

func TestUnansweredUndoNeitherBlocksNorFreesTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := loseRace(t, backend.OpAcquire, 1, backend.ErrHeld)
		f := fleet{t: t}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // far less than a term
		defer cancel()
		is(t, f.session(r.Backend).Mutex("k").Lock(ctx), nil)

		r.old.deliver()
		is(t, f.session(r.old).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)
	})
}

func TestRefusalStandsIfAStoreThatGrantedNothingFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := loseRace(t, backend.OpAcquire, 1, backend.ErrHeld)
		_, err := r.next.Acquire(t.Context(), attemptOf("rival")) // so the new store is asked first
		is(t, err, nil)
		_, err = r.Acquire(t.Context(), attemptOf("caller"))
		is(t, err, backend.ErrHeld)
	})
}

func TestSpentOwnerIsRememberedForATerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := loseRace(t, backend.OpAcquire, 1, backend.ErrHeld)
		want := attemptOf("caller")
		_, err := r.Acquire(t.Context(), want)
		is(t, err, backend.ErrUnavailable)

		time.Sleep(want.TTL - time.Millisecond)
		_, err = r.Acquire(t.Context(), want)
		is(t, err, backend.ErrHeld)

		time.Sleep(2 * time.Millisecond)
		if n := r.SpentOwners(); n != 0 {
			t.Errorf("%d owners are remembered, want none", n)
		}
	})
}
