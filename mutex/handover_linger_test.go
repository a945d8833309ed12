package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func lingerOptions(d time.Duration) *mutex.Options { return &mutex.Options{Linger: d} }

func TestLingeringLeaseIsTakenWithoutACall(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, lingerOptions(ms))
		var tokens []backend.Token
		for i := range 100 {
			if i%2 == 0 {
				time.Sleep(ms / 10)
			}
			h := mustHold(t, m)
			tokens = append(tokens, h.Token())
			if err := h.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := h.Unlock(t.Context()); err != nil {
				t.Fatalf("repeated Unlock: %v", err)
			}
		}
		wantIncreasingTokens(t, tokens)
		// Expect one Acquire for the lease, and three more that reserve 16, 64 and 256 tokens.
		if got := len(n.Calls()); got != 4 {
			t.Errorf("%d calls while somebody came again each time; want 4", got)
		}
		time.Sleep(ms - 1)
		synctest.Wait()
		if got := len(n.Calls("release")); got != 0 {
			t.Error("released before its time")
		}
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		if got := len(n.Calls("release")); got != 1 {
			t.Errorf("%d releases; want 1, after Linger", got)
		}
		if got := m.Session().LocalLocks(); got != 0 {
			t.Errorf("%d local locks are left", got)
		}
	})
}

func TestUnlockWithoutLingerReleases(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		mustHold(t, newMutex(t, n, nil)).Unlock(t.Context())
		if got := len(n.Calls("release")); got != 1 {
			t.Errorf("%d releases when Unlock has returned; want 1", got)
		}
	})
}

// However often the session locks again, other sessions wait for at most HandOver plus the length
// of one hold.
func TestLingeringIsBounded(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		here, there := newMutex(t, b, lingerOptions(5*ms)), newMutex(t, b, nil)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			for ctx.Err() == nil {
				h := mustHold(t, here)
				time.Sleep(ms)
				h.Unlock(t.Context())
			}
		}()
		for range 20 {
			time.Sleep(3 * ms)
			begin := time.Now()
			mustHold(t, there).Unlock(t.Context())
			if waited := time.Since(begin); waited > 21*ms {
				t.Errorf("waited %v", waited)
			}
		}
		cancel()
		<-done
	})
}

// A lease that is still lingering when HandOver ends is released at that moment.
func TestLingeringEndsWithHandOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, lingerOptions(20*ms))
		h := mustHold(t, m)
		began := time.Now()
		time.Sleep(15 * ms)
		h.Unlock(t.Context())
		time.Sleep(20 * ms)
		synctest.Wait()
		if got := n.Calls("release"); len(got) != 1 || got[0].At.Sub(began) != 20*ms {
			t.Errorf("releases %+v; want one 20 ms after %v", got, began)
		}
	})
}

// A lease lingers only while it has enough validity left for the next hold.
func TestLeaseLingersForAtMostHalfItsValidity(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		o := &mutex.Options{TTL: time.Second, RenewEvery: -1, HandOver: time.Minute, Linger: time.Minute}
		m := newMutex(t, n, o)
		began := time.Now()
		mustHold(t, m).Unlock(t.Context())
		time.Sleep(time.Second)
		synctest.Wait()
		released := n.Calls("release")
		valid := time.Second - backend.Drift(time.Second)
		if len(released) != 1 || released[0].At.Sub(began) != valid/2 {
			t.Errorf("releases %+v; want one when half of %v has passed", released, valid)
		}
	})
}

// A lease that is kept after Unlock may expire while the machine is suspended, so the next Lock
// must not reuse it. In the first run the lease has no reserved tokens left, and in the second run
// it has some.
func TestLingeringLeaseIsNotReusedAfterASuspend(t *testing.T) {
	for before := range 2 {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, &mutex.Options{TTL: time.Second, HandOver: time.Minute, Linger: time.Minute})
			var slept time.Duration
			m.SetSlept(func() time.Duration { return slept })
			for range before + 1 {
				mustHold(t, m).Unlock(t.Context())
			}
			slept = time.Minute // another client may have held the key meanwhile
			h := mustHold(t, m)
			defer h.Unlock(t.Context())
			if owner := n.Calls("acquire")[0].Lease.Owner; h.Err() != nil || len(n.Calls("release")) != 1 || n.Calls("release")[0].Lease.Owner != owner {
				t.Errorf("lost: %v; releases %+v; want one, of the first lease", h.Err(), n.Calls("release"))
			}
		})
	}
}

func TestTryLockTakesALingeringLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		here, there := newMutex(t, n, lingerOptions(ms)), newMutex(t, n, nil)
		if err := here.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := here.Current().Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := here.Unlock(t.Context()); !errors.Is(err, mutex.ErrNotLocked) {
			t.Errorf("Unlock of what only lingers: %v", err)
		}
		if err := there.TryLock(t.Context()); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("another session while it lingers: %v", err)
		}
		if err := here.TryLock(t.Context()); err != nil {
			t.Errorf("the session itself: %v", err)
		}
		here.Unlock(t.Context())
	})
}

// Whenever Close is called, the lingering lease is released exactly once, and Close waits for the
// release.
func TestCloseReleasesALingeringLease(t *testing.T) {
	for _, when := range []time.Duration{0, ms - 1, ms, ms + 1, ms + ms/2, 2 * ms} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			delayReleases(n, ms)
			m := newMutex(t, n, lingerOptions(ms))
			mustHold(t, m).Unlock(t.Context())
			time.Sleep(when)
			if err := m.Session().Close(t.Context()); err != nil {
				t.Error(err)
			}
			if got := len(n.Calls("release")); got != 1 {
				t.Errorf("closed after %v: %d releases; want 1", when, got)
			}
			if err := newMutex(t, n.Inner, nil).TryLock(t.Context()); err != nil {
				t.Errorf("closed after %v: %v", when, err)
			}
			if got := m.Session().LocalLocks(); got != 0 {
				t.Errorf("%d local locks are left", got)
			}
		})
	}
}

func TestCloseReturnsTheReleaseErrorOfALingeringLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(context.Context, backend.Lease) error { return errLinkDown })
		m := newMutex(t, n, lingerOptions(ms))
		mustHold(t, m).Unlock(t.Context())
		if err := m.Session().Close(t.Context()); !errors.Is(err, errLinkDown) {
			t.Errorf("Close: %v; want what its release returned", err)
		}
	})
}

// A caller that arrives just as the lingering ends gets either the old lease or a new lease.
func TestLockSucceedsJustAsLingeringEnds(t *testing.T) {
	for range 50 {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, lingerOptions(ms))
			before := mustHold(t, m)
			before.Unlock(t.Context())
			time.Sleep(ms)
			after := mustHold(t, m)
			wantIncreasingTokens(t, []backend.Token{before.Token(), after.Token()})
			after.Unlock(t.Context())
			time.Sleep(time.Second)
			synctest.Wait()
			owners := map[string]int{}
			for _, c := range n.Calls("release") {
				owners[c.Lease.Owner]++
			}
			for _, many := range owners {
				if many != 1 {
					t.Errorf("a lease was released %d times", many)
				}
			}
			if err := newMutex(t, n, nil).TryLock(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestInvalidLingerIsRefused(t *testing.T) {
	for name, o := range map[string]*mutex.Options{
		"negative":        {Linger: -1},
		"past HandOver":   {Linger: 21 * ms},
		"no HandOver":     {Linger: ms, HandOver: -1},
		"beside MinHold":  {Linger: ms, MinHold: ms},
		"past a HandOver": {Linger: 6 * ms, HandOver: 5 * ms},
	} {
		var bad *backend.InvalidError
		if _, err := mutex.NewSession(memory.New(nil), o); !errors.As(err, &bad) || bad.Field != "Linger" {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// No lease lingers while the session is being closed, even if its holder unlocks just then.
func TestNothingLingersInAClosedSession(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReleases(n, 5*ms)
		s := newMutex(t, n, lingerOptions(ms)).Session()
		var holds []*mutex.Hold
		for i := range 300 { // more keys than Close releases at a time
			holds = append(holds, mustHold(t, s.Mutex(fmt.Sprint("key", i))))
		}
		var wg sync.WaitGroup
		wg.Go(func() { s.Close(t.Context()) })
		synctest.Wait()
		for _, h := range holds {
			wg.Go(func() { h.Unlock(t.Context()) })
		}
		wg.Wait()
		if got := len(n.Calls("release")); got != len(holds) {
			t.Errorf("%d releases of %d holds", got, len(holds))
		}
	})
}
