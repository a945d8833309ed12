package mutex_test

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// newStoreWithOldHolder returns a store in which key has been held for too long to look like a race.
func newStoreWithOldHolder(t *testing.T, key string) *memory.Backend {
	store := memory.New(nil)
	wantNoErr(t, newSession(t, store, nil).Mutex(key).Lock(t.Context()))
	time.Sleep(time.Second)
	return store
}

// newBackendWithLateReplies returns a client of store. The reply about each key of delays is that late.
func newBackendWithLateReplies(store *memory.Backend, delays map[string]time.Duration) *batchingBackend {
	b := newBatchingBackend(store)
	b.onResult = func(ctx context.Context, want backend.Lease, r *result) {
		if d := delays[want.Key]; d > 0 && !sleep.For(ctx, d) {
			*r = result{Err: ctx.Err()}
		}
	}
	return b
}

func TestRefusedGroupTryHoldHasGivenBackItsLaterKeys(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := newStoreWithOldHolder(t, "b")
		s := newSession(t, newBackendWithLateReplies(store, map[string]time.Duration{"c": 499 * ms}), nil)
		time.AfterFunc(100*ms, func() { wantKeysFree(t, store, "d") }) // it does not wait for c

		_, err := s.All("a", "b", "c", "d").TryHold(t.Context())
		wantErr(t, err, mutex.ErrHeld)
		wantLocked(t, store, "b")
		wantNoErr(t, s.Mutex("c").TryLock(t.Context()))
	})
}

// The key c fails before b is refused. That must not cancel the request for d either.
func TestRefusedGroupTryHoldHasGivenBackTheKeysAfterAFailure(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := newStoreWithOldHolder(t, "b")
		b := newBackendWithLateReplies(store, map[string]time.Duration{"b": 10 * ms, "d": 100 * ms})
		delay := b.onResult
		b.onResult = func(ctx context.Context, want backend.Lease, r *result) {
			if delay(ctx, want, r); want.Key == "c" {
				*r = result{Err: backend.ErrFull}
			}
		}
		began := time.Now()
		_, err := newSession(t, b, nil).All("a", "b", "c", "d").TryHold(t.Context())
		wantErr(t, err, mutex.ErrHeld)
		wantLocked(t, store, "b")
		wantElapsed(t, began, 103*ms) // the delay of d, and a round trip for a, the batch and d's release
	})
}

func TestRefusedGroupTryHoldWaitsHalfASecondForASilentServer(t *testing.T) {
	for deadline, want := range map[time.Duration]time.Duration{time.Minute: 502 * ms, 102 * ms: 52 * ms} {
		runInBubble(t, func(t *testing.T) {
			store := newStoreWithOldHolder(t, "b")
			s := newSession(t, newBackendWithLateReplies(store, map[string]time.Duration{"c": time.Hour}), nil)
			time.AfterFunc(10*ms, func() { wantKeysFree(t, store, "a") }) // it does not wait for c
			began, ctx := time.Now(), timeoutContext(t, deadline)
			_, err := s.All("a", "b", "c").TryHold(ctx)
			wantErr(t, err, mutex.ErrHeld)
			if took := time.Since(began).Truncate(ms); took != want || ctx.Err() != nil {
				t.Errorf("with a deadline of %v, the call took %v, want %v", deadline, took, want)
			}
			time.Sleep(10 * ms) // the rest is released in the background
			wantLocked(t, store, "b")
		})
	}
}

// slowReleases returns a layer that delays the release of each key for which delayOf is not zero.
func slowReleases(delayOf func(key string) time.Duration) backend.Middleware {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease && delayOf(c.Keys()[0]) > 0 && !sleep.For(ctx, delayOf(c.Keys()[0])) {
			return backend.Reply{}, ctx.Err()
		}
		return c.Next(ctx)
	}})
}

func TestRefusedGroupTryHoldGivesEachOfManyReleasesItsTime(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store, keys := newStoreWithOldHolder(t, "z"), []string{"z"}
		for i := range 600 { // they are released in three waves
			keys = append(keys, strconv.Itoa(i))
		}
		s := newSession(t, slowReleases(func(string) time.Duration { return 300 * ms })(newBatchingBackend(store)), nil)
		_, err := s.All(keys...).TryHold(t.Context())
		wantErr(t, err, mutex.ErrHeld)
		wantLocked(t, store, "z")
	})
}

func TestRefusedGroupTryHoldWaitsHalfASecondForARelease(t *testing.T) {
	for slowKey, want := range map[string]time.Duration{"a": 502 * ms, "c": 507 * ms} {
		runInBubble(t, func(t *testing.T) {
			store := newStoreWithOldHolder(t, "b")
			delays := map[string]time.Duration{slowKey: 700 * ms}
			b := newBackendWithLateReplies(store, map[string]time.Duration{"c": 5 * ms})
			s := newSession(t, slowReleases(func(key string) time.Duration { return delays[key] })(b), nil)
			began := time.Now()
			_, err := s.All(slowKey, "b", "a").TryHold(t.Context())
			wantErr(t, err, mutex.ErrHeld)
			wantElapsed(t, began, want)
			time.Sleep(time.Second) // the slow key is released in the background
			wantLocked(t, store, "b")
		})
	}
}

// If rivals ask for their shared keys in the same order, the rival that is ahead gets them all.
func TestGroupAsksForTheKeysOfABatchInTheirOrder(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that one goroutine runs after the other
	runInBubble(t, func(t *testing.T) {
		var mu sync.Mutex
		var asked []string
		b := newBatchingBackend(memory.New(nil))
		b.onSend = func(key string) {
			mu.Lock()
			defer mu.Unlock()
			asked = append(asked, key)
		}
		keys := []string{"a", "b", "c", "d", "e", "f"}
		group := newSession(t, b, nil).All(keys...)

		const rounds = 40
		inOrder := 0
		for range rounds {
			asked = nil
			hs, err := group.TryHold(t.Context())
			wantNoErr(t, err)
			if slices.Equal(asked, keys) {
				inOrder++
			}
			wantNoErr(t, hs.Unlock(t.Context()))
		}
		if inOrder < rounds/2 { // a goroutine that is preempted can spoil a round
			t.Errorf("the keys were in order in %d of %d rounds, want most", inOrder, rounds)
		}
	})
}
