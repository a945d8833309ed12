package mutex_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// The waiter gives up at the moment when the lease is passed to it. The key must end up free.
func TestLeaseThatNobodyTakesIsReleased(t *testing.T) {
	for seed := range 50 {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, nil)
			h := mustHold(t, m)
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			wg.Go(func() {
				if h, err := m.Hold(ctx); err == nil {
					h.Unlock(t.Context())
				}
			})
			synctest.Wait()
			if seed%2 == 0 {
				go cancel()
				h.Unlock(t.Context())
			} else {
				go h.Unlock(t.Context())
				cancel()
			}
			wg.Wait()
			synctest.Wait()
			other := newMutex(t, n, nil)
			if err := other.TryLock(t.Context()); err != nil {
				t.Fatal(err)
			}
			other.Unlock(t.Context())
			if got := m.Session().LocalLocks(); got != 0 {
				t.Errorf("%d local locks are left", got)
			}
			cancel()
		})
	}
}

// Before the request for more tokens arrives, the lease expires and another client holds the key.
// The request then gets a new grant, and the lower tokens don't belong to this lease.
func TestTokensReservedAfterALossExceedThoseOfOtherHolders(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{TTL: time.Second, RenewEvery: -1})
		var theirs backend.Token
		n.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if want.Token == 0 || theirs > 0 {
				return n.Inner.Acquire(ctx, want)
			}
			time.Sleep(time.Second) // delay the request for more tokens
			other := mustHold(t, newMutex(t, n, nil))
			theirs = other.Token()
			if err := other.Unlock(ctx); err != nil {
				t.Error(err)
			}
			return n.Inner.Acquire(ctx, want)
		})
		tokens := holdOneAfterAnother(t, m, 2, ms)
		switch {
		case theirs == 0:
			t.Error("no raise was asked for")
		case len(tokens) != 2 || tokens[1] <= theirs:
			t.Errorf("tokens %v here, %d there in between", tokens, theirs)
		}
	})
}

func TestHandOverGetsANewLeaseIfReservingTokensFails(t *testing.T) {
	for name, result := range map[string]error{"unknown": errLinkDown, "held": backend.ErrHeld} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
					if want.Token > 0 {
						return backend.Lease{}, result
					}
					return n.Inner.Acquire(ctx, want)
				})
				tokens := holdOneAfterAnother(t, newMutex(t, n, nil), 5, ms)
				if wantIncreasingTokens(t, tokens); len(tokens) != 5 {
					t.Errorf("%d had the lock; want 5", len(tokens))
				}
				time.Sleep(time.Second)
				if acquired, released := len(n.Calls("acquire")), len(n.Calls("release")); released != 5 {
					t.Errorf("%d releases of %d attempts; want one for each grant", released, acquired)
				}
			})
		})
	}
}

func TestLeaseNearItsExpiryIsNotPassedOn(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{TTL: time.Second, RenewEvery: -1, HandOver: time.Minute})
		holdOneAfterAnother(t, m, 2, 600*ms)
		if got := len(n.Calls("release")); got != 2 {
			t.Errorf("%d releases; want 2", got)
		}
	})
}

// A session that closes leaves no lease in its local locks.
func TestClosedSessionDoesNotHandOverItsLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		h := mustHold(t, m)
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				if h, err := m.Hold(t.Context()); err == nil {
					h.Unlock(t.Context())
				} else if !errors.Is(err, mutex.ErrClosed) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		go h.Unlock(t.Context())
		if err := m.Session().Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if err := newMutex(t, n, nil).TryLock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// TryLock can't take over the lingering lease, and releases it. Nobody else has the key, so TryLock
// has to succeed.
func TestTryLockIsNotRefusedForTheLeaseOfItsOwnSession(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReleases(n, ms)
		n.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if want.Token > 0 {
				return backend.Lease{}, errLinkDown // every request for more tokens fails
			}
			return n.Inner.Acquire(ctx, want)
		})
		m := newMutex(t, n, lingerOptions(ms))
		mustHold(t, m).Unlock(t.Context())
		if err := m.TryLock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
