package mutex_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func TestLossOfOneKeyIsALossOfAll(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, nil)
		hs, err := s.All("c", "a", "b", "a").Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"a", "b", "c"} {
			wantErr(t, newMutexForKey(t, n.Inner, key).TryLock(t.Context()), mutex.ErrHeld)
		}
		ctx, cancel := hs.Context(t.Context())
		defer cancel()
		time.Sleep(time.Minute)
		if hs.Err() != nil || isClosed(hs.Lost()) || ctx.Err() != nil {
			t.Fatalf("lost after a minute: %v", hs.Err())
		}
		deleteKey(t, n, "b")
		<-hs.Lost()
		<-ctx.Done()
		for what, err := range map[string]error{"Err": hs.Err(), "cause": context.Cause(ctx)} {
			var lost *mutex.LostError
			if !errors.As(err, &lost) || lost.Key != "b" || lost.Reason != mutex.Taken {
				t.Errorf("%s is %v, want the loss of b", what, err)
			}
		}
		time.Sleep(time.Second)
		n.Forget()
		time.Sleep(4 * time.Second)
		if got := n.Calls("renew"); len(got) != 0 {
			t.Errorf("%d renewals after the loss", len(got))
		}
		// The key stays locked, since the caller may still be at work.
		wantErr(t, newMutexForKey(t, n.Inner, "a").TryLock(t.Context()), mutex.ErrHeld)
		if err := hs.Unlock(t.Context()); !errors.Is(err, mutex.ErrLost) || err != hs.Err() {
			t.Errorf("Unlock = %v, want %v", err, hs.Err())
		}
		time.Sleep(ms)
		wantKeysFree(t, n.Inner, "a", "b", "c")
	})
}

// While the group waits for its last key, another client takes its first key. The group releases
// its other keys at once.
func TestGroupStartsOverWhenOneOfItsKeysIsLost(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		b := newMutexForKey(t, n.Inner, "b")
		var taken backend.Token
		if err := b.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		go func() {
			time.Sleep(5 * time.Second)
			deleteKey(t, n, "a")
			thief := newMutexForKey(t, n.Inner, "a")
			wantNoErr(t, thief.TryLock(t.Context()))
			taken = thief.Current().Token()
			time.Sleep(5 * time.Second) // wait until the loss is noticed
			wantKeysFree(t, n.Inner, "aa")
			wantNoErr(t, b.Unlock(t.Context()))
			time.Sleep(time.Minute)
			wantNoErr(t, thief.Unlock(t.Context()))
		}()
		begin := time.Now()
		err := newSession(t, n, nil).All("a", "aa", "b").Do(t.Context(), func(ctx context.Context, hs *mutex.Holds) error {
			if waited := time.Since(begin); waited < 70*time.Second {
				t.Errorf("it has both after %v, while another has a", waited)
			}
			if hs.Token("a") <= taken || hs.Token("x") != 0 {
				t.Errorf("the token of a is %d after %d, and of x %d", hs.Token("a"), taken, hs.Token("x"))
			}
			return hs.Err()
		})
		if err != nil {
			t.Error(err)
		}
		wantKeysFree(t, n.Inner, "a", "b")
	})
}

// A failed TryHold releases its keys at once, in spite of MinHold. MinHold and MaxHold both count
// from the moment when all keys are locked.
func TestGroupHoldLimitsStartWhenAllKeysAreLocked(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		mem := memory.New(nil)
		b := newMutexForKey(t, mem, "b")
		g := newSession(t, mem, &mutex.Options{MinHold: 5 * time.Second, MaxHold: time.Minute}).All("a", "b")
		wantNoErr(t, b.Lock(t.Context()))
		_, err := g.TryHold(t.Context())
		wantErr(t, err, mutex.ErrHeld)
		wantKeysFree(t, mem, "a")

		time.AfterFunc(50*time.Second, func() { wantNoErr(t, b.Unlock(t.Context())) })
		hs, err := g.Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		begin := time.Now()
		<-hs.Lost()
		wantElapsed(t, begin, time.Minute-ms)
		var lost *mutex.LostError
		if !errors.As(hs.Err(), &lost) || lost.Reason != mutex.MaxHold {
			t.Errorf("lost: %v", hs.Err())
		}
		wantErr(t, hs.Unlock(t.Context()), mutex.ErrLost)

		hs, err = g.Hold(t.Context())
		wantNoErr(t, err)
		wantNoErr(t, hs.Unlock(t.Context()))
		time.Sleep(5*time.Second - ms)
		for _, key := range []string{"a", "b"} {
			wantErr(t, newMutexForKey(t, mem, key).TryLock(t.Context()), mutex.ErrHeld)
		}
		time.Sleep(2 * ms)
		wantKeysFree(t, mem, "a", "b")
	})
}

func TestGroupThatGivesUpKeepsNothing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		mem := memory.New(nil)
		wantNoErr(t, newMutexForKey(t, mem, "b").Lock(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin := time.Now()
		_, err := newSession(t, mem, nil).All("a", "b").Hold(ctx)
		wantErr(t, err, mutex.ErrHeld, context.DeadlineExceeded)
		wantElapsed(t, begin, time.Second)
		time.Sleep(ms)
		wantKeysFree(t, mem, "a")

		s := newSession(t, mem, nil)
		closed := make(chan error)
		time.AfterFunc(time.Second, func() { closed <- s.Close(t.Context()) })
		_, err = s.All("a", "b").Hold(t.Context())
		wantErr(t, err, mutex.ErrClosed)
		wantNoErr(t, <-closed)
		wantKeysFree(t, mem, "a")
	})
}

func TestGroupSendsNothingOnMisuse(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, nil)
		var invalid *backend.InvalidError
		for _, keys := range [][]string{nil, {"a", ""}} {
			if _, err := s.All(keys...).Hold(t.Context()); !errors.As(err, &invalid) {
				t.Errorf("%q: %v", keys, err)
			}
		}
		err := s.Mutex("b").Do(t.Context(), func(ctx context.Context) error {
			_, err := s.All("a", "b").Hold(ctx) // it would wait for itself
			wantErr(t, err, mutex.ErrHeld)
			return nil
		})
		wantNoErr(t, err)
		err = s.All("a", "b").Do(t.Context(), func(ctx context.Context, _ *mutex.Holds) error {
			for _, key := range []string{"a", "b"} {
				wantErr(t, s.Mutex(key).Lock(ctx), mutex.ErrHeld)
			}
			return nil
		})
		wantNoErr(t, err)
		if got := len(n.Calls("acquire")); got != 3 {
			t.Errorf("%d calls, want one for each key that was free", got)
		}
	})
}

// Sessions that name the same keys in different orders all get them, and never at the same time.
func TestGroupsDoNotDeadlock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		mem := memory.New(nil)
		keys := []string{"a", "b", "c", "d"}
		inside := map[string]bool{}
		var mu sync.Mutex
		var wg sync.WaitGroup
		for range 4 {
			s := newSession(t, mem, nil)
			for range 3 {
				wg.Go(func() {
					for range 20 {
						mine := []string{keys[rand.N(4)], keys[rand.N(4)], keys[rand.N(4)]}
						err := s.All(mine...).Do(ctx, func(context.Context, *mutex.Holds) error {
							mark := func(now bool) {
								mu.Lock()
								defer mu.Unlock()
								for _, key := range slices.Compact(slices.Sorted(slices.Values(mine))) {
									if inside[key] == now {
										t.Errorf("two have %q", key)
									}
									inside[key] = now
								}
							}
							mark(true)
							time.Sleep(rand.N(10 * ms))
							mark(false)
							return nil
						})
						wantNoErr(t, err)
					}
				})
			}
		}
		wg.Wait()
		wantKeysFree(t, mem, keys...)
	})
}

// One release gets no answer: Unlock says so, and can be repeated.
func TestGroupUnlockCanBeRepeated(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		hs, err := newSession(t, n, nil).All("a", "b").Hold(t.Context())
		wantNoErr(t, err)
		n.OnRequest(func(_ context.Context, c backendtest.Call) error {
			if c.Lease.Key == "b" {
				return errLinkDown
			}
			return nil
		})
		wantErr(t, hs.Unlock(t.Context()), errLinkDown)
		n.OnRequest(nil)
		wantNoErr(t, hs.Unlock(t.Context()))
		wantKeysFree(t, n.Inner, "a", "b")
	})
}

// MaxHold limits the caller's work under the locks. It does not end the locks that a call keeps
// while it waits for another key.
func TestWaitForSeveralKeysMayOutlastMaxHold(t *testing.T) {
	for name, hold := range map[string]func(context.Context, *mutex.Session) (*mutex.Holds, error){
		"all": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.All("k#0", "k#1").Hold(ctx)
		},
		"semaphore": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.Semaphore("k", 2).Acquire(ctx, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				busy := newMutexForKey(t, n.Inner, "k#1")
				wantNoErr(t, busy.Lock(t.Context()))
				time.AfterFunc(10*time.Minute, func() { wantNoErr(t, busy.Unlock(t.Context())) })
				hs, err := hold(t.Context(), newSession(t, n, &mutex.Options{MaxHold: time.Minute}))
				wantNoErr(t, err)
				for _, c := range n.Calls("release") {
					if c.Lease.Key == "k#0" {
						t.Fatal("the first lock was given back while the second was waited for")
					}
				}
				wantNoErr(t, hs.Unlock(t.Context()))
				time.Sleep(time.Minute)
			})
		})
	}
}
