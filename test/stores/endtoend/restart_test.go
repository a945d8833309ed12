package endtoend

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// Many goroutines wait for a lock while the server restarts with its data intact. Every waiter must
// get the lock without an error, and the holder's Unlock must succeed too.
func TestWaitersOutliveARestart(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		s := redistest.StartNew(t, f, redistest.Durable()...)
		ctx, cancel := context.WithTimeout(t.Context(), 2*serverTimeout)
		defer cancel()
		open := func() *mutex.Leased {
			b, err := redis.Open(ctx, &redis.Options{MaxTTL: longTTL, Durable: true}, "redis://"+s.Addr)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { mustClose(t, b) })
			return newSession(t, b, nil).Mutex("stock")
		}
		holder, shop := open(), open()
		if err := holder.Lock(ctx); err != nil {
			t.Fatal(err)
		}
		const waiters = 100
		results := make(chan error, waiters)
		for range waiters {
			go func() { results <- shop.Do(ctx, func(context.Context) error { return nil }) }()
		}
		// Let the goroutines start waiting, some at the server and the others inside the process.
		time.Sleep(100 * time.Millisecond)
		s.Stop()
		s.Restart()
		if err := holder.Unlock(ctx); err != nil {
			t.Errorf("the holder's Unlock: %v", err)
		}
		for range waiters {
			if err := <-results; err != nil {
				t.Errorf("a waiter: %v", err)
			}
		}
	})
}
