package redis_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

// If a holder does not use the queue, its release wakes all waiters and reserves the lock for none
// of them. The second waiter must get the lock after one reservation period if the first waiter is
// paused, and almost at once if the first waiter is dead.
func TestSecondWaiterTakesOverFromAStoppedOrDeadFirst(t *testing.T) {
	for _, c := range []struct {
		name    string
		stopped bool
		within  time.Duration
	}{
		{name: "stopped", stopped: true, within: 1100 * time.Millisecond},
		{name: "died", stopped: false, within: 100 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimServer(t, 1)
				process := func() *simNetwork { return &simNetwork{simServer: b, random: rand.New(rand.NewPCG(1, 2))} }
				holder, next := newUnorderedBackend(t, process().client(t)), newBackend(t, process().client(t))
				next.UseTicketQueue()
				held := mustAcquire(t, holder, newLease("k", queueTestTTL))

				first := process().client(t)
				if c.stopped { // the first waiter is subscribed, but does nothing
					hears := first.Subscribe(t.Context(), "1000-first")
					defer hears.Close()
					if _, err := hears.Receive(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				first.Do(t.Context(), "zadd", redis.TicketQueueKey("k"), 1000, "1000-first")

				told := make(chan error, 1)
				go func() {
					want := newLease("k", queueTestTTL)
					want.Ticket = "2000-second"
					_, err := next.Wait(t.Context(), want)
					told <- err
				}()
				eventually(t, "it is in the queue", func() bool {
					return first.ZCard(t.Context(), redis.TicketQueueKey("k")).Val() == 2
					// Once it is queued, the second waiter does not poll for at least a second.
				})
				mustRelease(t, holder, held)
				began := time.Now()
				err := <-told
				if took := time.Since(began); err != nil || took > c.within {
					t.Errorf("the second was told after %v (%v), want %v", took, err, c.within)
				}
			})
		})
	}
}

// Other libraries don't announce their releases, so the first waiter has to poll often. When the
// waiters ahead of a waiter give up, it must learn that it is now first, and poll often too.
func TestWaiterLearnsThatThoseAheadHaveGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := (&simNetwork{simServer: newSimServer(t, 1), random: rand.New(rand.NewPCG(1, 2))}).client(t)
		b := newBackend(t, client)
		b.UseTicketQueue()
		client.Set(t.Context(), "k", "another library's", time.Minute)

		patience, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		ended := make(chan error, 1)
		var waiters []backend.Lease
		for i, ctx := range []context.Context{patience, patience, patience, t.Context()} {
			want := newLease("k", queueTestTTL)
			want.Ticket = fmt.Sprint(1000+i, "-waiter")
			waiters = append(waiters, want)
			go func() {
				_, err := b.Wait(ctx, want)
				ended <- err
			}()
			time.Sleep(100 * time.Millisecond)
		}
		giveUp()
		for range 3 {
			<-ended
		}
		for _, want := range waiters[:3] {
			_ = b.Release(t.Context(), want) // reports that another owner has the lock
		}

		client.Del(t.Context(), "k")
		began := time.Now()
		err := <-ended
		if idle := time.Since(began); err != nil || idle > 300*time.Millisecond {
			t.Errorf("the lock was idle for %v (%v), want one poll of a first waiter", idle, err)
		}
	})
}

// A writer that gives up while readers hold the lock sends a message to all waiters. Only the
// waiters at the front of the queue may react with a request.
func TestWritersThatGiveUpDoNotMakeAllWaitersAsk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newSimServer(t, 1)
		process := func() (*redis.Backend, *simNetwork) {
			link := &simNetwork{simServer: server, random: rand.New(rand.NewPCG(1, 2))}
			b := newBackend(t, link.client(t))
			b.UseTicketQueue()
			return b, link
		}
		wait := func(b *redis.Backend, came int, patience time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			want := newLease("k", queueTestTTL)
			want.Ticket = fmt.Sprint(came, "-waiter")
			for ctx.Err() == nil {
				_, _ = b.Wait(ctx, want)
			}
			_ = b.Release(t.Context(), want)
		}
		others, _ := process()
		third, link := process()
		reader := newLease("k", queueTestTTL)
		reader.Reader = true
		mustAcquire(t, others, reader)
		var all sync.WaitGroup
		defer all.Wait()
		for i, b := range []*redis.Backend{others, others, third} {
			all.Go(func() { wait(b, 1000+i, 3*time.Second) })
			time.Sleep(100 * time.Millisecond)
		}

		before := link.writes.Load()
		for i := range 20 {
			wait(others, 2000+i, 50*time.Millisecond)
		}
		if sent := link.writes.Load() - before; sent > 2 {
			t.Errorf("the third waiter sent %d requests in a second, want at most 2", sent)
		}
	})
}
