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

// joinable is a Double that a session joins at once, since it claims to have batches.
type joinable struct {
	backendtest.Waiting
	backend.Batcher // nil: a single lock sends no batch
}

func (j joinable) Batches(self backend.Backend) bool { return self == j }

// rivalry is a lock whose calls are recorded, and a rival in another session.
type rivalry struct {
	t           *testing.T
	w           joinable
	mine, rival *mutex.Leased
}

func newRivalry(t *testing.T) *rivalry {
	w := joinable{Waiting: backendtest.Waiting{Double: newNetwork()}}
	return &rivalry{t, w, newMutex(t, w, nil), newMutex(t, w.Inner, nil)}
}

// cycle locks and unlocks, and returns the first call. If contended, the rival has the key for a
// millisecond before.
func (r *rivalry) cycle(contended bool) (first string) {
	r.t.Helper()
	if contended {
		other := hold(r.t, r.rival)
		time.AfterFunc(ms, func() { wantNoErr(r.t, other.Unlock(r.t.Context())) })
	}
	r.w.Forget()
	wantNoErr(r.t, hold(r.t, r.mine).Unlock(r.t.Context()))
	return r.w.Verbs()[0]
}

// streak makes the next Lock begin with Wait.
func (r *rivalry) streak() {
	for range 5 {
		r.cycle(true)
	}
}

func TestContendedLocksJoinTheQueueAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRivalry(t)
		var acquires []int
		for i := range 100 {
			if r.cycle(true) == backendtest.Acquire {
				acquires = append(acquires, i)
			}
		}
		if want := []int{0, 1, 2, 4, 8, 16, 32, 64, 96}; !slices.Equal(acquires, want) {
			t.Errorf("the Locks %v began with an Acquire, want %v", acquires, want)
		}
		began, waits := time.Now(), 0
		for range 100 {
			if r.cycle(false) == backendtest.Wait {
				waits++
			}
		}
		if waits != 28 || time.Since(began) > 0 {
			t.Errorf("after the contention %d Locks began with Wait and took %v, want 28 and no time", waits, time.Since(began))
		}
	})
}

func TestLockBeginsWithAcquireAgain(t *testing.T) {
	for name, between := range map[string]func(*rivalry){
		// Only an Acquire would report an outage that has begun meanwhile.
		"after a pause": func(*rivalry) { time.Sleep(2 * ms) },
		"after a release that failed": func(r *rivalry) {
			h := hold(r.t, r.mine)
			r.w.OnRelease(func(ctx context.Context, held backend.Lease) error {
				r.w.OnRelease(r.w.Inner.Release)
				return errors.Join(r.w.Inner.Release(ctx, held), errLink)
			})
			wantErr(r.t, h.Unlock(r.t.Context()), errLink)
		},
		"after a hint from no queue": func(r *rivalry) {
			r.w.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{Ticket: "1"}, nil })
			r.cycle(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRivalry(t)
				r.streak()
				between(r)
				if got := r.cycle(false); got != backendtest.Acquire {
					t.Errorf("the Lock began with %s", got)
				}
			})
		})
	}
}

func TestTryLockNeverJoinsTheQueue(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRivalry(t)
		r.streak()
		hold(t, r.rival)
		r.w.Forget()
		if _, err := r.mine.TryHold(t.Context()); !errors.Is(err, mutex.ErrHeld) || len(r.w.Calls(backendtest.Wait)) > 0 {
			t.Errorf("got %v after %v, want ErrHeld after an Acquire", err, r.w.Verbs())
		}
	})
}

func TestAcquireFollowsAFailedJoinWithoutAPause(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRivalry(t)
		r.streak()
		r.w.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLink })
		began := time.Now()
		r.cycle(false)
		if got := fmt.Sprint(r.w.Verbs()); got != "[wait acquire release]" || time.Since(began) > 0 {
			t.Errorf("got %s in %v, want a Wait, an Acquire and a Release at once", got, time.Since(began))
		}
	})
}

func TestCancelledJoinReportsTheHolderAndLeavesTheQueue(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRivalry(t)
		r.streak()
		other := hold(t, r.rival)
		r.w.Forget()
		ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
		defer cancel()
		if _, err := r.mine.Hold(ctx); !errors.Is(err, mutex.ErrHeld) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the deadline and ErrHeld", err)
		}
		time.Sleep(ms)
		if got := fmt.Sprint(r.w.Verbs()); got != "[wait release]" {
			t.Errorf("got %s, want a Wait and its Release", got)
		}
		wantNoErr(t, other.Unlock(t.Context()))
		free(t, r.w.Inner)
	})
}

// guard refuses every Acquire once err is set, and relies on an Acquire before each Wait.
type guard struct {
	backend.Backend
	err error
}

func (g *guard) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if g.err != nil {
		return backend.Lease{}, g.err
	}
	return g.Backend.Acquire(ctx, want)
}

// embedder inherits all methods of a backend except Acquire.
type embedder struct {
	joinable
	guard *guard
}

func (e embedder) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return e.guard.Acquire(ctx, want)
}

// unwrapper makes a layer of the type that embeds it.
type unwrapper struct{ inner backend.Backend }

func (u unwrapper) Unwrap() backend.Backend { return u.inner }

func TestJoiningAtOnceSkipsNoLayer(t *testing.T) {
	type layer struct {
		*guard
		unwrapper
	}
	for name, wrap := range map[string]func(*guard, joinable) backend.Backend{
		"a layer": func(g *guard, b joinable) backend.Backend { return layer{g, unwrapper{b}} },
		"a layer below a Waiter": func(g *guard, b joinable) backend.Backend {
			return backend.Wrap(layer{g, unwrapper{b}}, backend.Prefix(""))
		},
		"a layer with a Wait": func(g *guard, b joinable) backend.Backend {
			return struct {
				layer
				backend.Waiter
			}{layer{g, unwrapper{b}}, b}
		},
		"a wrapper with a Wait": func(g *guard, b joinable) backend.Backend {
			return struct {
				*guard
				backend.Waiter
			}{g, b}
		},
		"a type that embeds the backend": func(g *guard, b joinable) backend.Backend { return embedder{b, g} },
		"a layer that embeds the backend": func(g *guard, b joinable) backend.Backend {
			return struct {
				embedder
				unwrapper
			}{embedder{b, g}, unwrapper{b}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRivalry(t)
				g := &guard{Backend: r.w}
				r.mine = newMutex(t, wrap(g, r.w), nil)
				r.streak()
				g.err = errors.New("this host is being drained")
				wantErr(t, r.mine.Do(t.Context(), doNothing), g.err)
			})
		})
	}
}
