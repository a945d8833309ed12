package mutex_test

import (
	"context"
	"encoding/base64"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// The server grants the lease but does not reply. Lock must return at its deadline, and the lease
// must be released.
func TestCancelledLockReturnsPromptlyAndLeavesNoLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			n.Inner.Acquire(ctx, l) // the store grants the key, but its reply never arrives
			return silentAcquire(ctx, l)
		})
		m, begin := newMutex(t, n, nil), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 100*ms)
		defer cancel()
		err := m.Lock(ctx)
		wantElapsed(t, begin, 100*ms)
		wantErr(t, err, context.DeadlineExceeded)
		if errors.Is(err, mutex.ErrHeld) {
			t.Errorf("%v; but nobody held it", err)
		}
		synctest.Wait()
		wantElapsed(t, begin, 100*ms)
		wantKeyFree(t, n.Inner)
		if got := n.Calls("release"); len(got) != 1 || got[0].Lease.Token != 0 ||
			got[0].Lease.Owner != n.Calls("acquire")[0].Lease.Owner {
			t.Errorf("released %+v; want what was asked for", got)
		}
	})
}

// The reply to Acquire is lost, and the release that should undo it fails at first. The session
// must retry the release.
func TestReleaseAfterAnUnansweredAcquireIsRetried(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			n.Inner.Acquire(ctx, l)
			return backend.Lease{}, errLinkDown
		})
		n.OnRelease(func(context.Context, backend.Lease) error { return errLinkDown })
		m, begin := newMutex(t, n, nil), time.Now()
		err := m.Lock(t.Context())
		wantElapsed(t, begin, 0)
		wantErr(t, err, errLinkDown)
		time.Sleep(time.Second)
		n.OnRelease(nil)
		time.Sleep(time.Second)
		wantKeyFree(t, n.Inner)
	})
}

func TestReleaseAfterAnUnansweredAcquireGivesUpAfterTheTTL(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(silentAcquire)
		n.OnRelease(neverAnswer)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		m, begin := newMutex(t, n, nil), time.Now()
		wantErr(t, m.Lock(ctx), context.DeadlineExceeded)
		if err := m.Session().Close(t.Context()); err != nil {
			t.Error(err)
		}
		wantElapsed(t, begin, 11*time.Second)
	})
}

func TestLockFailsIfItsGrantTakesLongerThanTheTerm(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := n.Inner.Acquire(ctx, l)
			time.Sleep(defaultValidity - ms)
			return got, err
		})
		m := newMutex(t, n, nil)
		err := m.Lock(t.Context())
		if err == nil || errors.Is(err, mutex.ErrHeld) || errors.Is(err, mutex.ErrLost) {
			t.Errorf("Lock = %v; want an unknown outcome", err)
		}
		var typed interface{ ErrorType() string }
		if !errors.As(err, &typed) || typed.ErrorType() != "late" {
			t.Errorf("Lock = %v; want an error that says late", err)
		}
		synctest.Wait()
		wantKeyFree(t, n.Inner)
		wantErr(t, m.Unlock(t.Context()), mutex.ErrNotLocked)
	})
}

func TestValidityCountsFromBeforeTheRequest(t *testing.T) {
	for name, start := range map[string]time.Duration{"not told": -1, "told": 0, "later": 3 * time.Second} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n, begin := newDouble(), time.Now()
				n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
					time.Sleep(3 * time.Second)
					got, err := n.Inner.Acquire(ctx, l)
					if got.Start = begin.Add(start); start < 0 {
						got.Start = time.Time{}
					}
					return got, err
				})
				h := mustHold(t, newMutex(t, n, nil))
				if want := begin.Add(defaultValidity); !h.Until().Equal(want) {
					t.Errorf("Until is %v; want %v", h.Until(), want)
				}
			})
		})
	}
}

// A backend may grant a lease that started earlier and is shorter than requested, as when it passes
// a lease on. The hold's validity must follow the granted lease.
func TestValidityFollowsTheGrantedTerm(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		time.Sleep(time.Minute)
		begin := time.Now()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := n.Inner.Acquire(ctx, l)
			got.TTL, got.Start = 5*time.Second, l.Start.Add(-time.Second)
			return got, err
		})
		n.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
		h := mustHold(t, newMutex(t, n, nil))
		if want := begin.Add(4*time.Second - 52*ms); !h.Until().Equal(want) {
			t.Errorf("Until is %v; want %v", h.Until(), want)
		}
		<-h.Lost()
		wantElapsed(t, begin, 4*time.Second-53*ms)
		first := n.Calls("renew")[0]
		if first.Lease.TTL != 10*time.Second || first.At.After(begin.Add(time.Second)) {
			t.Errorf("renewed after %v for %v; want a third of the short term, for the full one",
				first.At.Sub(begin), first.Lease.TTL)
		}
	})
}

func TestCancelledLockOfAHeldKeyAlsoMatchesErrHeld(t *testing.T) {
	b := memory.New
	for name, wrap := range map[string]func(backend.Backend) backend.Backend{
		"waiter":  func(b backend.Backend) backend.Backend { return b },
		"polling": func(b backend.Backend) backend.Backend { return backendtest.New(b) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := wrap(b(nil))
				other := mustHold(t, newMutex(t, b, nil))
				m, begin := newMutex(t, b, nil), time.Now()
				ctx, cancel := context.WithCancelCause(t.Context())
				why := errors.New("shutting down")
				time.AfterFunc(25*time.Second, func() { cancel(why) })
				wantErr(t, m.Lock(ctx), context.Canceled, mutex.ErrHeld, why)
				wantElapsed(t, begin, 25*time.Second)
				if err := other.Unlock(t.Context()); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				wantKeyFree(t, b)
			})
		})
	}
}

// The errors of the nodes are kept when the context ends.
func TestCancelledLockReturnsTheErrorsOfQuorumNodes(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return l, &backend.QuorumError{Op: "acquire", Key: "k", Need: 2, Nodes: []error{errLinkDown, ctx.Err(), nil}}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantErr(t, newMutex(t, n, nil).Lock(ctx), context.DeadlineExceeded, errLinkDown)
		synctest.Wait()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return l, errLinkDown
		})
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantErr(t, newMutex(t, n, nil).Lock(ctx), context.DeadlineExceeded, errLinkDown)
	})
}

func TestLockWithACancelledContextSendsNothing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		m := newMutex(t, n, nil)
		wantErr(t, m.Lock(ctx), context.Canceled)
		wantErr(t, m.TryLock(ctx), context.Canceled)
		if got := n.Calls(); len(got) != 0 {
			t.Errorf("sent %v", got)
		}
	})
}

func TestOwnersAreRandomAndForOneAttempt(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		mustHold(t, newMutex(t, n.Inner, nil))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantErr(t, newMutex(t, n, nil).Lock(ctx), mutex.ErrHeld)
		seen := make(map[string]bool)
		for _, c := range n.Calls("acquire") {
			if raw, err := base64.RawURLEncoding.DecodeString(c.Lease.Owner); err != nil || len(raw) != 20 {
				t.Errorf("owner of %d bytes, %v; want 20", len(raw), err)
			}
			if seen[c.Lease.Owner] {
				t.Error("an owner was used twice")
			}
			seen[c.Lease.Owner] = true
			if !c.Lease.Start.Equal(c.At) || c.Lease.Token != 0 || c.Lease.TTL != 10*time.Second {
				t.Errorf("asked for %+v at %v", c.Lease, c.At)
			}
		}
		if len(seen) < 10 {
			t.Errorf("%d attempts in a minute", len(seen))
		}
		synctest.Wait()
		if got := n.Calls("release"); len(got) != 0 {
			t.Errorf("released after a definite refusal: %v", got)
		}
	})
}

func TestTryLockMakesOneAttempt(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		mustHold(t, newMutex(t, n.Inner, nil))
		m, begin := newMutex(t, n, nil), time.Now()
		err := m.TryLock(t.Context())
		wantErr(t, err, mutex.ErrHeld, backend.ErrHeld)
		wantElapsed(t, begin, 0)
		if got := len(n.Calls()); got != 1 {
			t.Errorf("%d calls; want 1", got)
		}
	})
}

func cancelledContext(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
