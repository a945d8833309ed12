package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// waitFirstBackend is a Double that claims to have batches, so that a session may call Wait without
// a preceding Acquire.
type waitFirstBackend struct {
	backendtest.Waiting
	backend.Batcher // nil: a single lock sends no batch
}

func (j waitFirstBackend) Batches(self backend.Backend) bool { return self == j }

// contendedLock is a lock whose calls are recorded, and a rival in another session.
type contendedLock struct {
	t           *testing.T
	double      waitFirstBackend
	mine, rival *mutex.Leased
}

func newContendedLock(t *testing.T) *contendedLock {
	w := waitFirstBackend{Waiting: backendtest.Waiting{Double: newDouble()}}
	return &contendedLock{t, w, newMutex(t, w, nil), newMutex(t, w.Inner, nil)}
}

// lockAndUnlock locks and unlocks r.mine, and returns the verb of the first backend call. If
// contended is set, the rival first holds the key for a millisecond.
func (r *contendedLock) lockAndUnlock(contended bool) (first string) {
	r.t.Helper()
	if contended {
		other := mustHold(r.t, r.rival)
		time.AfterFunc(ms, func() { wantNoErr(r.t, other.Unlock(r.t.Context())) })
	}
	r.double.Forget()
	wantNoErr(r.t, mustHold(r.t, r.mine).Unlock(r.t.Context()))
	return r.double.Verbs()[0]
}

// contendRepeatedly makes enough contended Locks that the next Lock begins with Wait.
func (r *contendedLock) contendRepeatedly() {
	for range 5 {
		r.lockAndUnlock(true)
	}
}

func TestContendedLocksJoinTheQueueAtOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		r := newContendedLock(t)
		var acquires []int
		for i := range 100 {
			if r.lockAndUnlock(true) == backendtest.Acquire {
				acquires = append(acquires, i)
			}
		}
		if want := []int{0, 1, 2, 4, 8, 16, 32, 64, 96}; !slices.Equal(acquires, want) {
			t.Errorf("the Locks %v began with an Acquire, want %v", acquires, want)
		}
		began, waits := time.Now(), 0
		for range 100 {
			if r.lockAndUnlock(false) == backendtest.Wait {
				waits++
			}
		}
		if waits != 28 || time.Since(began) > 0 {
			t.Errorf("after the contention %d Locks began with Wait and took %v, want 28 and no time", waits, time.Since(began))
		}
	})
}

func TestLockBeginsWithAcquireAfterContentionIsInterrupted(t *testing.T) {
	for name, between := range map[string]func(*contendedLock){
		// An outage may have begun during the pause. Acquire would report it, and Wait would not.
		"after a pause": func(*contendedLock) { time.Sleep(2 * ms) },
		"after a release that failed": func(r *contendedLock) {
			h := mustHold(r.t, r.mine)
			r.double.OnRelease(func(ctx context.Context, held backend.Lease) error {
				r.double.OnRelease(r.double.Inner.Release)
				return errors.Join(r.double.Inner.Release(ctx, held), errLinkDown)
			})
			wantErr(r.t, h.Unlock(r.t.Context()), errLinkDown)
		},
		"after a hint from no queue": func(r *contendedLock) {
			r.double.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{Ticket: "1"}, nil })
			r.lockAndUnlock(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				r := newContendedLock(t)
				r.contendRepeatedly()
				between(r)
				if got := r.lockAndUnlock(false); got != backendtest.Acquire {
					t.Errorf("the Lock began with %s", got)
				}
			})
		})
	}
}

func TestTryLockNeverJoinsTheQueue(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		r := newContendedLock(t)
		r.contendRepeatedly()
		mustHold(t, r.rival)
		r.double.Forget()
		if _, err := r.mine.TryHold(t.Context()); !errors.Is(err, mutex.ErrHeld) || len(r.double.Calls(backendtest.Wait)) > 0 {
			t.Errorf("got %v after %v, want ErrHeld after an Acquire", err, r.double.Verbs())
		}
	})
}

func TestLockCallsAcquireImmediatelyIfItsFirstWaitFails(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		r := newContendedLock(t)
		r.contendRepeatedly()
		r.double.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown })
		began := time.Now()
		r.lockAndUnlock(false)
		if got := fmt.Sprint(r.double.Verbs()); got != "[wait acquire release]" || time.Since(began) > 0 {
			t.Errorf("got %s in %v, want a Wait, an Acquire and a Release at once", got, time.Since(began))
		}
	})
}

func TestLockCancelledInItsFirstWaitReturnsErrHeldAndLeavesTheQueue(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		r := newContendedLock(t)
		r.contendRepeatedly()
		other := mustHold(t, r.rival)
		r.double.Forget()
		ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
		defer cancel()
		if _, err := r.mine.Hold(ctx); !errors.Is(err, mutex.ErrHeld) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the deadline and ErrHeld", err)
		}
		time.Sleep(ms)
		if got := fmt.Sprint(r.double.Verbs()); got != "[wait release]" {
			t.Errorf("got %s, want a Wait and its Release", got)
		}
		wantNoErr(t, other.Unlock(t.Context()))
		wantKeyFree(t, r.double.Inner)
	})
}

// acquireRejecter fails every Acquire once err is set. It does not check Wait, so it works only if
// each Lock calls Acquire first.
type acquireRejecter struct {
	backend.Backend
	err error
}

func (g *acquireRejecter) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if g.err != nil {
		return backend.Lease{}, g.err
	}
	return g.Backend.Acquire(ctx, want)
}

// embeddingBackend inherits all methods of a backend except Acquire.
type embeddingBackend struct {
	waitFirstBackend
	guard *acquireRejecter
}

func (e embeddingBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return e.guard.Acquire(ctx, want)
}

// unwrapper provides an Unwrap method, so that a type that embeds it counts as a layer.
type unwrapper struct{ inner backend.Backend }

func (u unwrapper) Unwrap() backend.Backend { return u.inner }

func TestContendedLockDoesNotBypassAWrappersAcquire(t *testing.T) {
	type layer struct {
		*acquireRejecter
		unwrapper
	}
	for name, wrap := range map[string]func(*acquireRejecter, waitFirstBackend) backend.Backend{
		"a layer": func(g *acquireRejecter, b waitFirstBackend) backend.Backend { return layer{g, unwrapper{b}} },
		"a layer below a Waiter": func(g *acquireRejecter, b waitFirstBackend) backend.Backend {
			return backend.Wrap(layer{g, unwrapper{b}}, backend.Prefix(""))
		},
		"a layer with a Wait": func(g *acquireRejecter, b waitFirstBackend) backend.Backend {
			return struct {
				layer
				backend.Waiter
			}{layer{g, unwrapper{b}}, b}
		},
		"a wrapper with a Wait": func(g *acquireRejecter, b waitFirstBackend) backend.Backend {
			return struct {
				*acquireRejecter
				backend.Waiter
			}{g, b}
		},
		"a type that embeds the backend": func(g *acquireRejecter, b waitFirstBackend) backend.Backend { return embeddingBackend{b, g} },
		"a layer that embeds the backend": func(g *acquireRejecter, b waitFirstBackend) backend.Backend {
			return struct {
				embeddingBackend
				unwrapper
			}{embeddingBackend{b, g}, unwrapper{b}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				r := newContendedLock(t)
				g := &acquireRejecter{Backend: r.double}
				r.mine = newMutex(t, wrap(g, r.double), nil)
				r.contendRepeatedly()
				g.err = errors.New("this host is being drained")
				wantErr(t, r.mine.Do(t.Context(), doNothing), g.err)
			})
		})
	}
}
