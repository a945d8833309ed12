package redis_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A waiter that gives up during its turn passes the turn to the next waiter at once. A Wait that
// arrives after the Release of its owner adds no entry.
func TestTurnThatIsGivenUpGoesToTheNextWaiter(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		holder := c.holdEverywhere()
		got := make(chan waiterResult, 1)
		c.startWaiter(c.t.Context(), 1, got)
		c.doOnAll("set", redis.TurnKey("k"), c.clients[2].Entry("500-me"))
		// Delete the lock first. Otherwise the release below would give the turn to the waiter.
		c.doOnAll("del", "k")
		c.release(c.clients[0], holder)
		c.awaitExists("k", 0)
		gone := newLease("k", queueTestTTL)
		gone.Ticket = "1 500-me"
		c.release(c.clients[2], gone)
		if !c.servedWithin(got, wakeUpLimit) {
			c.t.Error("the next was not told")
		}
		next := c.awaitNext(got, 5*time.Second)
		c.awaitExists(redis.TombsKey("k"), 1)
		wait := func() error { _, err := c.clients[2].Wait(c.t.Context(), gone); return err }
		// The time limit is shorter than the next holder's term, so Wait must return while the lock
		// is still held.
		if err := mustReturnWithin(c.t, "the Wait", 5*time.Second, wait, c.servers[0].Look()); err != nil {
			c.t.Errorf("a Wait after its owner's Release: %v", err)
		}
		if n := c.entryCount("k"); n != 0 {
			c.t.Errorf("it added %d entries", n)
		}
		if _, err := c.clients[2].Acquire(c.t.Context(), gone); !errors.Is(err, backend.ErrHeld) {
			c.t.Errorf("an Acquire after its owner's Release: %v", err)
		}
		c.release(c.clients[1], next.Lease)
		c.wantNothingLeft()
	})
}

// A paused waiter must delay the others only once, until the lock's reservation for it expires.
func TestPausedFirstWaiterDelaysQueueByOneTurn(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		releaser := c.withLongTurns()
		holder := c.holdEverywhere()
		for _, s := range c.servers {
			hears := s.Client().Subscribe(c.t.Context(), "1000-stopped")
			defer hears.Close()
			if _, err := hears.Receive(c.t.Context()); err != nil {
				c.t.Fatal(err)
			}
		}
		c.doOnAll("zadd", redis.TicketQueueKey("k"), 1000, "1000-stopped")
		got := make(chan waiterResult, 2)
		for who := range 2 {
			c.startWaiter(c.t.Context(), who, got)
		}
		// Give the holder a ticket, as if it had queued, so that its release notifies the next
		// waiter.
		holder.Ticket = "1 1-holder"
		c.release(releaser, holder)
		eventually(c.t, "the lock is kept for the stopped one", func() bool { return c.reservedCount("k") == len(c.servers) })
		if _, err := c.clients[2].Acquire(c.t.Context(), newLease("k", queueTestTTL)); !errors.Is(err, backend.ErrHeld) {
			c.t.Errorf("a newcomer: %v, want ErrHeld while the lock is kept", err)
		}
		if left := c.servers[0].Look().PTTL(c.t.Context(), redis.TurnKey("k")).Val(); left <= 0 || left > time.Hour {
			c.t.Errorf("the turn ends after %v, want up to an hour", left)
		}
		c.doOnAll("pexpire", redis.TurnKey("k"), redis.TurnLife.Milliseconds())
		for n, within := range []time.Duration{4 * time.Second, wakeUpLimit} {
			if !c.servedWithin(got, within) {
				c.t.Errorf("number %d was not served within %v", n, within)
			}
			next := c.awaitNext(got, 10*time.Second)
			c.release(c.clients[next.index], next.Lease)
		}
		c.wantNothingLeft()
	})
}

// If a lock is reserved for one waiter, a waiter with an earlier ticket can still take it. That
// lets nodes converge when they disagree on who is next. A lock that is free and not reserved, for
// example after a release by a native delete command, goes to the first waiter in the queue.
func TestEarlierTicketGoesFirst(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		for _, x := range []struct {
			reserved bool
			ticket   string
			want     error
		}{
			{reserved: true, ticket: "1 500-a", want: nil},
			{reserved: true, ticket: "1 1000-a", want: nil},
			{reserved: true, ticket: "1 1000-c", want: backend.ErrHeld},
			{reserved: true, ticket: "1 2000-a", want: backend.ErrHeld},
			{
				reserved: true, ticket: "", want: backend.ErrHeld,
			},
			{reserved: false, ticket: "1 500-a", want: nil},
			{reserved: false, ticket: "1 2000-a", want: backend.ErrHeld},
			{reserved: false, ticket: "", want: nil},
		} {
			c.doOnAll("del", redis.TicketQueueKey("k"), redis.TurnKey("k"))
			if x.reserved {
				c.doOnAll("set", redis.TurnKey("k"), "1000-b")
			} else {
				c.doOnAll("zadd", redis.TicketQueueKey("k"), 1000, "1000-b")
			}
			l := newLease("k", queueTestTTL)
			l.Ticket = x.ticket
			shown := c.clients[0].Entry(strings.TrimPrefix(x.ticket, "1 "))
			if score, _, ok := strings.Cut(shown, "-"); ok {
				// Put the caller in the queue.
				c.doOnAll("zadd", redis.TicketQueueKey("k"), score, shown)
			}
			got, err := c.clients[0].Acquire(c.t.Context(), l)
			if !errors.Is(err, x.want) {
				c.t.Errorf("kept %v, ticket %q: %v, want %v", x.reserved, x.ticket, err, x.want)
			}
			if err == nil {
				eventually(c.t, "the turn and the entry are gone", func() bool {
					reserved, waiting := c.countTurnsAndEntries("1000-b", shown)
					return reserved+waiting == 0
				})
				c.release(c.clients[0], got)
			}
		}
		c.doOnAll("del", redis.TicketQueueKey("k"), redis.TurnKey("k"))
	})
}

// If a lock expires or is deleted by hand, the next poll by any waiter reserves the lock for the
// first waiter. The polling waiter counts as first if nobody is queued ahead of it.
func TestAnyPollReservesAFreeLockForTheFirstWaiter(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		c.clients[0] = c.withLongTurns()
		me := c.clients[0].Entry("500-me")
		for name, x := range map[string]struct {
			queue, turn string
			told        bool
		}{
			"nobody else":           {queue: me, turn: "", told: true},
			"one ahead":             {queue: "400-you", turn: "", told: false},
			"one behind":            {queue: "600-you", turn: "", told: true},
			"kept for one ahead":    {queue: me, turn: "400-you", told: false},
			"kept for one behind":   {queue: me, turn: "600-you", told: true},
			"kept for the same one": {queue: "600-you", turn: me, told: true},
		} {
			c.doOnAll("del", redis.TicketQueueKey("k"), redis.TurnKey("k"), redis.TombsKey("k"))
			score, _, _ := strings.Cut(x.queue, "-")
			c.doOnAll("zadd", redis.TicketQueueKey("k"), score, x.queue)
			if x.turn != "" {
				c.doOnAll("set", redis.TurnKey("k"), x.turn)
			}
			ctx, cancel := context.WithCancel(c.t.Context())
			want := newLease("k", queueTestTTL)
			want.Ticket = "1 500-me"
			told := make(chan error, 1)
			go func() {
				_, err := c.clients[0].Wait(ctx, want)
				told <- err
			}()
			if x.told {
				if err := <-told; err != nil {
					c.t.Errorf("%s: %v", name, err)
				}
				// Don't expect a reservation on every node, since Wait may return before it has
				// asked all.
				if kept, waiting := c.countTurnsAndEntries(me, me); kept == 0 || kept+waiting > len(c.servers) {
					c.t.Errorf("%s: %d nodes keep it for the caller, and it is in the queue of %d", name, kept, waiting)
				}
				cancel()
			} else {
				eventually(c.t, name+": all keep it for the first, and the caller is in the queue", func() bool {
					kept, waiting := c.countTurnsAndEntries("400-you", me)
					return kept+waiting == 2*len(c.servers)
				})
				cancel()
				if err := <-told; !errors.Is(err, context.Canceled) {
					c.t.Errorf("%s: told (%v)", name, err)
				}
			}
			if err := c.clients[0].Release(c.t.Context(), want); err != nil {
				c.t.Error(err)
			}
			// Wait until the release has reached all nodes. A late release would remove the queue
			// entry of the next test case.
			c.awaitExists(redis.TombsKey("k"), 1)
		}
		c.doOnAll("del", redis.TicketQueueKey("k"), redis.TurnKey("k"))
	})
}

// A caller without a ticket is woken by any release. An unguarded quorum makes no use of tickets.
func TestUnguardedQuorumHasNoQueue(t *testing.T) {
	onFiveServers(t, func(t *testing.T, servers []*redistest.Server) {
		q := newUndeclaredQuorum(t, redistest.Addrs(servers), &redis.Options{Unguarded: true})
		holder := mustAcquire(t, q, newLease("k", queueTestTTL))
		got := make(chan waiterResult, 1)
		go func() {
			l, err := acquireThroughQueue(t.Context(), q, "k")
			got <- waiterResult{l, 0, err}
		}()
		time.Sleep(100 * time.Millisecond)
		for _, s := range servers {
			if n := s.Client().Exists(t.Context(), redis.TicketQueueKey("k"), redis.TurnKey("k")).Val(); n != 0 {
				t.Errorf("%s has a queue", s.Addr)
			}
		}
		if err := q.Release(t.Context(), holder); err != nil {
			t.Error(err)
		}
		if s := <-got; s.err != nil {
			t.Error(s.err)
		} else if err := q.Release(t.Context(), s.Lease); err != nil {
			t.Error(err)
		}
	})
}

// If the queue is empty, the release of a holder that had queued must wake the waiters outside the
// queue, such as Unordered clients.
func TestReleaseNotifiesWaitersOutsideTheQueue(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		holder := c.holdEverywhere()
		holder.Ticket = "1 1-holder"
		b := newUnorderedBackend(c.t, c.servers[0].Client())
		woken := startWait(c.t, b, c.t.Context(), "k")
		eventually(c.t, "it listens", func() bool { return b.Listening("k") })
		c.release(c.clients[0], holder)
		wantWoken(c.t, c.servers[0], "release", woken)
		next := mustAcquire(c.t, c.clients[1], newLease("k", queueTestTTL))
		if err := c.clients[0].Release(c.t.Context(), holder); !errors.Is(err, backend.ErrLost) {
			c.t.Errorf("a Release of what is another's: %v, want ErrLost", err)
		}
		c.release(c.clients[1], next)
	})
}

// Clients that queue, and clients that don't, must all get the lock, one at a time.
func TestQueuedAndUnorderedClientsTakeTurns(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		for range 2 {
			o := &redis.Options{Unordered: true, Logger: slog.New(slog.DiscardHandler)}
			c.clients = append(c.clients, newUndeclaredQuorum(c.t, redistest.Addrs(c.servers), o))
		}
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
		defer cancel()
		var inside atomic.Int32
		var all sync.WaitGroup
		for i, q := range c.clients {
			all.Go(func() {
				for n := range 10 {
					got, err := acquireThroughQueue(ctx, q, "k")
					if err != nil {
						c.t.Errorf("client %d, cycle %d: %v", i, n, err)
						return
					}
					if inside.Add(1) != 1 {
						c.t.Error("two have the lock")
					}
					time.Sleep(time.Millisecond)
					inside.Add(-1)
					c.release(q, got)
				}
			})
		}
		all.Wait()
		c.wantNothingLeft()
	})
}

// A holder that never waited can't overtake the queued waiters by releasing the lock and acquiring
// it again.
func TestReleaseWithoutATicketReservesTheLock(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		c.clients[0] = c.withLongTurns()
		holder := c.holdEverywhere()
		waiter := newLease("k", queueTestTTL)
		waiter.Ticket = "1 500-me"
		ctx, cancel := context.WithCancel(c.t.Context())
		defer cancel()
		// Simulate a waiter on a slow link, by not calling Acquire after Wait returns.
		go c.clients[1].Wait(ctx, waiter)
		entry := c.clients[1].Entry("500-me")
		eventually(c.t, "it is in all queues", func() bool { _, queued := c.countTurnsAndEntries(entry, entry); return queued == len(c.servers) })
		c.release(c.clients[0], holder)
		if _, err := c.clients[0].Acquire(c.t.Context(), newLease("k", queueTestTTL)); !errors.Is(err, backend.ErrHeld) {
			c.t.Errorf("the holder's next attempt: %v, want ErrHeld", err)
		}
	})
}
