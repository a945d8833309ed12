package mutex_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// holdOneAfterAnother makes n goroutines queue for m and hold it for length each. It returns their
// tokens in the order of the holds.
func holdOneAfterAnother(t *testing.T, m *mutex.Leased, n int, length time.Duration) []backend.Token {
	t.Helper()
	var tokens []backend.Token
	var wg sync.WaitGroup
	var ready sync.WaitGroup
	ready.Add(1)
	for i := range n {
		wg.Go(func() {
			h, err := m.Hold(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			if i == 0 {
				ready.Wait() // wait until all other goroutines are queued
			}
			tokens = append(tokens, h.Token())
			time.Sleep(length)
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
	}
	ready.Done()
	wg.Wait()
	return tokens
}

func wantIncreasingTokens(t *testing.T, tokens []backend.Token) {
	t.Helper()
	for i, token := range tokens {
		if i > 0 && token <= tokens[i-1] {
			t.Errorf("token %d after %d", token, tokens[i-1])
		}
	}
}

func TestGoroutinesPassALeaseAmongThemselves(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		tokens := holdOneAfterAnother(t, m, 100, 0)
		wantIncreasingTokens(t, tokens)
		if len(tokens) != 100 {
			t.Errorf("%d had the lock; want 100", len(tokens))
		}
		// Expect one Acquire for the lease, and three more that reserve 16, 64 and 256 tokens.
		if got := len(n.Calls("acquire")); got != 4 {
			t.Errorf("%d calls of Acquire; want 4", got)
		}
		if got := n.Calls("release"); len(got) != 1 {
			t.Errorf("%d calls of Release; want 1", len(got))
		}
		next, err := m.Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer next.Unlock(t.Context())
		wantIncreasingTokens(t, append(tokens, next.Token()))
	})
}

func TestUnfencedLeaseIsPassedWithoutACall(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := backendtest.Tokenless(memory.New(nil))
		holdOneAfterAnother(t, newMutex(t, n, nil), 10, 0)
		if got := len(n.Calls()); got != 2 {
			t.Errorf("%d calls; want an Acquire and a Release", got)
		}
	})
}

// Other sessions wait for at most HandOver plus the length of one hold, however many goroutines of
// this session are waiting.
func TestHandOverDelaysOtherSessionsForABoundedTime(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		here, there := newMutex(t, b, nil), newMutex(t, b, nil)
		var wg sync.WaitGroup
		wg.Go(func() { holdOneAfterAnother(t, here, 200, ms) })
		time.Sleep(ms / 2)
		for range 5 {
			begin := time.Now()
			mustHold(t, there).Unlock(t.Context())
			if waited := time.Since(begin); waited > 22*ms {
				t.Errorf("waited %v", waited)
			}
			time.Sleep(5 * ms)
		}
		wg.Wait()
	})
}

// If the backend has no queue, the session pauses so that other sessions can get the key.
func TestSessionYieldsTheKeyAfterHandOverEnds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		holdOneAfterAnother(t, newMutex(t, n, nil), 50, ms)
		released, acquired := n.Calls("release"), n.Calls("acquire")
		for _, r := range released[:len(released)-1] {
			for _, a := range acquired {
				if a.Lease.Owner != r.Lease.Owner && !a.At.Before(r.At) && a.At.Sub(r.At) < ms {
					t.Errorf("acquired %v after a release", a.At.Sub(r.At))
				}
			}
		}
		if len(released) != 3 {
			t.Errorf("%d releases; want one each 20 ms", len(released))
		}
	})
}

func TestHandOverCanBeTurnedOff(t *testing.T) {
	for name, o := range map[string]*mutex.Options{
		"negative": {HandOver: -1},
		"MinHold":  {MinHold: ms},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				holdOneAfterAnother(t, newMutex(t, n, o), 5, 2*ms)
				if got := len(n.Calls("release")); got != 5 {
					t.Errorf("%d releases; want one for each turn", got)
				}
			})
		})
	}
}

// A renewal must send the highest token that the lease has reserved, since that token covers all
// past and future holds of the lease.
func TestRenewalAfterAHandOverSendsTheHighestReservedToken(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		first := mustHold(t, m)
		got := make(chan *mutex.Hold)
		go func() {
			h, _ := m.Hold(t.Context())
			got <- h
		}()
		synctest.Wait()
		if err := first.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		second := <-got
		if second.Token() != first.Token()+1 {
			t.Errorf("token %d after %d", second.Token(), first.Token())
		}
		time.Sleep(defaultValidity)
		if err := second.Err(); err != nil {
			t.Fatalf("not renewed: %v", err)
		}
		for _, c := range n.Calls("renew") {
			if c.Lease.Token < first.Token()+16 {
				t.Errorf("a renewal asserts %d; want %d", c.Lease.Token, first.Token()+16)
			}
		}
		if err := second.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

// The lease lasts for longer than MaxHold, but no single hold does.
func TestMaxHoldRestartsAtEachHandOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, newDouble(), &mutex.Options{TTL: time.Second, MaxHold: time.Second, HandOver: time.Minute})
		tokens := holdOneAfterAnother(t, m, 5, 500*ms)
		wantIncreasingTokens(t, tokens)
		h := mustHold(t, m)
		time.Sleep(2 * time.Second)
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
	})
}

// TryLock does not overtake a waiter.
func TestTryLockDoesNotTakeALeaseMeantForAWaiter(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, newDouble(), nil)
		h := mustHold(t, m)
		done := make(chan error)
		go func() { done <- m.Lock(t.Context()) }()
		synctest.Wait()
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantErr(t, m.TryLock(t.Context()), mutex.ErrHeld)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if err := m.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

// A request for more tokens fails with ErrHeld, and returns the other holder's token. The session
// must not start a hold with that token.
func TestHandOverFailsIfReservingTokensIsRefused(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		first, next := mustHold(t, m), make(chan error, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go func() { next <- m.Lock(ctx) }()
		synctest.Wait()

		deleteKey(t, n, "k")
		_, err := n.Inner.Acquire(ctx, backend.Lease{Key: "k", Owner: "thief", TTL: time.Hour, Token: first.Token() + 1000})
		wantNoErr(t, err)
		n.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			_, err := n.Inner.Acquire(ctx, want)
			return backend.Lease{Token: first.Token() + 1000, TTL: time.Hour}, err
		})
		wantNoErr(t, first.Unlock(ctx))
		wantErr(t, <-next, context.DeadlineExceeded)
	})
}
