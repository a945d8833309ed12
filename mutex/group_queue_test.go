package mutex_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// queueGroups starts n groups that each hold an account and the key "treasury" for a second.
func queueGroups(t *testing.T, s *mutex.Session, n int) (wait func()) {
	var all sync.WaitGroup
	for i := range n {
		account := fmt.Sprint("account/", i)
		all.Go(func() {
			wantNoErr(t, s.All(account, "treasury").Do(t.Context(), func(ctx context.Context, hs *mutex.Holds) error {
				time.Sleep(time.Second)
				if hs.Token(account) == 0 || hs.Token("treasury") == 0 {
					t.Errorf("the group of %s lacks a key", account)
				}
				return ctx.Err()
			}))
		})
	}
	return all.Wait
}

func TestRequestsOfGroupsWithASharedKeyGrowWithTheirNumber(t *testing.T) {
	const groups = 200
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		queueGroups(t, newSession(t, n, nil), groups)()
		if got := len(n.Calls()); got > 8*groups {
			t.Errorf("got %d requests, of which %d were renewals; want at most 8 for each group", got, len(n.Calls(backendtest.Renew)))
		}
	})
}

func TestGroupInAShortQueueKeepsItsKeys(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		s := newSession(t, b, nil)
		treasury := mustHold(t, s.Mutex("treasury"))
		defer queueGroups(t, s, 3)()
		time.Sleep(time.Minute)
		wantErr(t, newMutexForKey(t, b, "account/0").TryLock(t.Context()), mutex.ErrHeld)
		wantNoErr(t, treasury.Unlock(t.Context()))
	})
}

// makeLongQueue holds "z" until the returned function is called, and queues many callers for it.
func makeLongQueue(t *testing.T, s *mutex.Session) (open func()) {
	z := mustHold(t, s.Mutex("z"))
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() { wantNoErr(t, s.Mutex("z").Do(t.Context(), func(context.Context) error { return nil })) })
	}
	return func() {
		wantNoErr(t, z.Unlock(t.Context()))
		all.Wait()
	}
}

// Another process takes the key that the group has given back, and then wants the later key.
func TestGroupThatGaveAKeyBackDoesNotWaitForItOutOfOrder(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		r := newEventRecorder(b)
		s := newSession(t, r, nil)
		open, done := makeLongQueue(t, s), make(chan error)
		go func() {
			done <- s.All("a", "b", "z").Do(t.Context(), func(context.Context, *mutex.Holds) error {
				r.mu.Lock()
				defer r.mu.Unlock()
				if r.held != 3 {
					t.Errorf("the observer knows of %d holds; want 3", r.held)
				}
				return nil
			})
		}()
		time.Sleep(time.Minute)
		rival := newSession(t, b, nil)
		wantNoErr(t, rival.Mutex("b").TryLock(t.Context()))
		open()
		time.Sleep(time.Second)
		wantKeysFree(t, b, "z")
		wantNoErr(t, rival.Mutex("b").Unlock(t.Context()))
		wantNoErr(t, <-done)
	})
}

func TestGroupGetsTwoKeysThatAlwaysHaveLongQueues(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, memory.New(nil), nil)
		ctx, stop := context.WithTimeout(t.Context(), 10*time.Minute)
		var all sync.WaitGroup
		defer all.Wait()
		defer stop()
		for i := range 40 {
			m := s.Mutex([]string{"a", "z"}[i%2])
			all.Go(func() {
				for m.Do(ctx, func(context.Context) error { time.Sleep(time.Second); return nil }) == nil {
				}
			})
		}
		time.Sleep(ms)
		wantNoErr(t, s.All("a", "z").Do(ctx, useNoKeys))
	})
}

func useNoKeys(context.Context, *mutex.Holds) error { return nil }
