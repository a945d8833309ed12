package redis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Whoever is refused keeps its place in the queue for the next attempt, also where
// the server has to be told that an attempt which it did not answer is over.
func TestTicketQueueEntryOutlivesARefusal(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		other := unordered(t, direct)
		once := func(o *goredis.Options) { o.MaxRetries = -1 }
		b := newBackend(t, defaultClient(t, p.Addr, once))
		b.UseTicketQueue()
		warm(t, b)
		mustAcquire(t, other, lease("k", 20*time.Second))

		want := lease("k", 20*time.Second)
		want.Ticket = "0000000000000001"
		ctx, cancel := context.WithCancel(t.Context())
		waited := make(chan error)
		go func() { _, err := b.Wait(ctx, want); waited <- err }()
		queued := func() bool { return direct.ZCard(t.Context(), redis.TicketQueueKey("k")).Val() == 1 }
		eventually(t, "it is in the queue", queued)
		cancel()
		if err := <-waited; !errors.Is(err, context.Canceled) {
			t.Errorf("wait: %v", err)
		}

		lost := p.LoseReply(1, redis.CounterKey("k")) // not by the owner: a request of the Wait may still come
		if _, err := b.Acquire(t.Context(), want); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Errorf("an answer that was lost came: %v", err)
		}
		<-lost
		if err := insist(t, func() error { _, err := b.Acquire(t.Context(), want); return err }); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("of a lock that another holds: %v", err)
		}
		eventually(t, "the attempt is over for the server", func() bool {
			return direct.ZCard(t.Context(), redis.TombsKey("k")).Val() == 1
		})
		if !queued() {
			t.Error("its place was given up with the attempt")
		}
	})
}

// An abandoned request to join the queue may arrive after the lock was acquired and released. It
// then adds no entry.
func TestLateWaitDoesNotJoinTheQueue(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		other, b := unordered(t, direct), byURL(t, p.Addr)
		b.UseTicketQueue()
		warm(t, b)
		first, want := lease("warm", 20*time.Second), lease("k", 20*time.Second)
		first.Ticket, want.Ticket = "0000000000000001", "0000000000000002"
		if _, err := b.Wait(t.Context(), first); err != nil { // the server has the script now
			t.Fatal(err)
		}
		mustRelease(t, b, first)

		held := mustAcquire(t, other, lease("k", 20*time.Second))
		p.Delay(400*time.Millisecond, 0)
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
		defer cancel()
		if _, err := b.Wait(ctx, want); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("wait: %v", err)
		}
		p.Delay(0, 0)
		mustRelease(t, other, held)
		mustRelease(t, b, mustAcquire(t, b, want))
		mustAcquire(t, other, lease("k", 20*time.Second))
		time.Sleep(500 * time.Millisecond) // the request has arrived
		if n := direct.ZCard(t.Context(), redis.TicketQueueKey("k")).Val(); n != 0 {
			t.Errorf("%d are in the queue", n)
		}
	})
}
