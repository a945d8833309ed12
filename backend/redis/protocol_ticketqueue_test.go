package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const queueTestTTL = 30 * time.Second

// queueRig holds the servers of a quorum and several clients, for tests of the ticket queue.
type queueRig struct {
	t       *testing.T
	servers []*redistest.Server
	clients []*redis.Quorum
}

// withQueueRig runs a test with three clients of five servers.
func withQueueRig(t *testing.T, test func(c *queueRig)) {
	onFiveServers(t, func(t *testing.T, servers []*redistest.Server) { test(newQueueRig(t, servers)) })
}

// newQueueRig returns a rig with three clients of the servers.
func newQueueRig(t *testing.T, servers []*redistest.Server) *queueRig {
	if servers[0].Flavour == redistest.Miniredis {
		t.Skip("not checked: miniredis does not say who it is, so nothing is guarded and nobody is in a queue")
	}
	c := &queueRig{t: t, servers: servers}
	for range 3 {
		c.clients = append(c.clients, newDeclaredQuorum(t, redistest.Addrs(servers)))
	}
	// Let each client learn the servers' clocks from a first reply.
	for _, q := range c.clients {
		c.release(q, mustAcquire(t, q, newLease("first", queueTestTTL)))
	}
	return c
}

// withLongTurns returns a new client whose releases reserve the lock for the next waiter for an
// hour. A test can then see the reservation on all nodes, however slow the machine is.
func (c *queueRig) withLongTurns() *redis.Quorum {
	q := newUndeclaredQuorum(c.t, redistest.Addrs(c.servers), &redis.Options{Logger: slog.New(slog.DiscardHandler)})
	q.SetTurnLife(time.Hour)
	c.release(q, mustAcquire(c.t, q, newLease("long turns", queueTestTTL)))
	return q
}

func (c *queueRig) release(q *redis.Quorum, l backend.Lease) {
	c.t.Helper()
	if err := q.Release(c.t.Context(), l); err != nil {
		c.t.Errorf("release: %v", err)
	}
}

// holdEverywhere makes the first client hold "k" on all nodes, so that a later waiter joins every
// node's queue. A node on which the key is free would reserve it for the waiter instead.
func (c *queueRig) holdEverywhere() backend.Lease {
	c.t.Helper()
	held := mustAcquire(c.t, c.clients[0], newLease("k", queueTestTTL))
	everywhere := func() bool {
		return !slices.ContainsFunc(c.servers, func(s *redistest.Server) bool { return !strings.HasPrefix(ownerOf(s.Look(), "k"), held.Owner) })
	}
	eventually(c.t, "all nodes have the lock", func() bool {
		if trueWithin(100*time.Millisecond, everywhere) {
			return true
		}
		// A node refused the acquire because the previous release reached it late. Renew to put the
		// lock on that node too.
		if err := c.clients[0].Renew(c.t.Context(), held); err != nil {
			c.t.Fatal(err)
		}
		return false
	})
	return held
}

// doOnAll sends a command to every server.
func (c *queueRig) doOnAll(args ...any) {
	c.t.Helper()
	for _, s := range c.servers {
		if err := s.Look().Do(c.t.Context(), args...).Err(); err != nil {
			c.t.Fatal(err)
		}
	}
}

// waiterResult is the result of a waiter's acquireThroughQueue.
type waiterResult struct {
	backend.Lease
	index int
	err   error
}

// acquireThroughQueue takes the key as package mutex does: after each refusal it uses a new owner
// and keeps its ticket. When ctx ends it gives up its place.
func acquireThroughQueue(ctx context.Context, q *redis.Quorum, key string) (backend.Lease, error) {
	want := newLease(key, queueTestTTL)
	for {
		hint, err := q.Wait(ctx, want)
		if err != nil {
			return backend.Lease{}, errors.Join(err, q.Release(context.WithoutCancel(ctx), want))
		}
		want.Ticket, want.Start = hint.Ticket, time.Now()
		got, err := q.Acquire(ctx, want)
		if err == nil {
			return got, nil
		}
		if !errors.Is(err, backend.ErrHeld) {
			return backend.Lease{}, errors.Join(err, q.Release(context.WithoutCancel(ctx), want))
		}
		next := newLease(key, queueTestTTL)
		next.Ticket = want.Ticket
		want = next
	}
}

// startWaiter runs acquireThroughQueue in the background, and returns when the waiter is queued on
// all nodes.
func (c *queueRig) startWaiter(ctx context.Context, who int, to chan<- waiterResult) {
	c.t.Helper()
	before := c.entryCount("k")
	go func() {
		got, err := acquireThroughQueue(ctx, c.clients[who%len(c.clients)], "k")
		to <- waiterResult{got, who, err}
	}()
	eventually(c.t, "it is in the queue of every node", func() bool { return c.entryCount("k") == before+len(c.servers) })
}

// entryCount returns the total number of entries in the queues.
func (c *queueRig) entryCount(key string) (n int) {
	for _, s := range c.servers {
		n += int(s.Look().ZCard(context.Background(), redis.TicketQueueKey(key)).Val())
	}
	return n
}

// tickets returns the entries in the first server's queue, in order.
func (c *queueRig) tickets(key string) []string {
	return c.servers[0].Look().ZRange(context.Background(), redis.TicketQueueKey(key), 0, -1).Val()
}

// reservedCount returns the number of nodes on which the lock is reserved for a waiter.
func (c *queueRig) reservedCount(key string) (n int) {
	for _, s := range c.servers {
		n += int(s.Look().Exists(context.Background(), redis.TurnKey(key)).Val())
	}
	return n
}

// countTurnsAndEntries returns how many nodes have reserved the lock for turnEntry, and how many
// have queuedEntry in their queue.
func (c *queueRig) countTurnsAndEntries(turnEntry, queuedEntry string) (kept, waiting int) {
	for _, s := range c.servers {
		if s.Look().Get(c.t.Context(), redis.TurnKey("k")).Val() == turnEntry {
			kept++
		}
		if s.Look().ZScore(c.t.Context(), redis.TicketQueueKey("k"), queuedEntry).Err() == nil {
			waiting++
		}
	}
	return kept, waiting
}

// awaitExists waits until EXISTS returns want for a key on every server, since a minority may get a
// request late.
func (c *queueRig) awaitExists(key string, want int64) {
	c.t.Helper()
	for _, s := range c.servers {
		eventually(c.t, fmt.Sprintf("%q is there %d times", key, want), func() bool { return s.Look().Exists(c.t.Context(), key).Val() == want })
	}
}

// wantNothingLeft waits until no node has a queue entry or a reserved turn. It has to wait because
// a release may not have reached all nodes yet.
func (c *queueRig) wantNothingLeft() {
	c.t.Helper()
	eventually(c.t, "no entry and no turn is left", func() bool { return c.entryCount("k") == 0 && c.reservedCount("k") == 0 })
}

// awaitNext returns the result of the next waiter that gets the lock. It counts its time-out down
// in short ticks, so a stall of this process uses up only one tick.
func (c *queueRig) awaitNext(from <-chan waiterResult, within time.Duration) waiterResult {
	c.t.Helper()
	const tick = 50 * time.Millisecond
	for left := within; left > 0; left -= tick {
		select {
		case got := <-from:
			if got.err != nil {
				c.t.Fatalf("caller %d: %v", got.index, got.err)
			}
			return got
		case <-time.After(tick):
		}
	}
	c.t.Fatalf("nobody was served within %v", within)
	return waiterResult{}
}

// servedWithin reports whether the next waiter is served within d, not counting stalls.
func (c *queueRig) servedWithin(from <-chan waiterResult, d time.Duration) bool {
	return arrivesWithin(d, from, c.adminClients()...)
}

// adminClients returns a client of each server.
func (c *queueRig) adminClients() (all []*goredis.Client) {
	for _, s := range c.servers {
		all = append(all, s.Look())
	}
	return all
}

// The waiters of a quorum get the lock in ticket order, with rising tokens. It does not matter
// which client they use, or whether the previous holder had waited. Ticket order is the order of
// arrival, but only as precisely as the clients know the nodes' clocks: on a busy machine, callers
// that arrive within milliseconds may swap places.
func TestQuorumServesInTheOrderOfTickets(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		last := mustAcquire(c.t, c.clients[0], newLease("k", queueTestTTL))
		c.release(c.clients[0], last)
		holder, q := c.holdEverywhere(), c.clients[0]
		got := make(chan waiterResult, 9)
		whose := make(map[string]int)
		for who := range 9 {
			c.startWaiter(c.t.Context(), who, got)
			for _, ticket := range c.tickets("k") {
				if _, known := whose[ticket]; !known {
					whose[ticket] = who
				}
			}
		}
		for n, ticket := range c.tickets("k") {
			c.release(q, holder)
			next := c.awaitNext(got, 5*time.Second)
			if next.index != whose[ticket] || next.Token <= holder.Token {
				c.t.Fatalf("number %d is caller %d with token %d after %d, want caller %d", n, next.index, next.Token, holder.Token, whose[ticket])
			}
			holder, q = next.Lease, c.clients[next.index%3]
		}
		c.release(q, holder)
		c.wantNothingLeft()
	})
}

// The first waiter is notified at once, and does not wait for its next poll.
func TestQuorumReleaseNotifiesTheFirstWaiter(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		for n := range 5 {
			holder := c.holdEverywhere()
			got := make(chan waiterResult, 1)
			c.startWaiter(c.t.Context(), 1, got)
			c.release(c.clients[0], holder)
			if !c.servedWithin(got, wakeUpLimit) {
				c.t.Errorf("round %d: the next was not told", n)
			}
			next := c.awaitNext(got, 5*time.Second)
			c.release(c.clients[1], next.Lease)
			c.wantNothingLeft()
		}
	})
}

// A release must notify only the process of the first waiter.
func TestTurnIsAnnouncedToOneProcessOnly(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		ctx, holder := c.t.Context(), c.holdEverywhere()
		got := make(chan waiterResult, 2)
		for who := 1; who <= 2; who++ {
			c.startWaiter(ctx, who, got)
		}
		heard := c.servers[0].Client().PSubscribe(ctx, "distmutex:1:wake*")
		defer heard.Close()
		if _, err := heard.Receive(ctx); err != nil { // wait for the subscription
			c.t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		told := func() (*goredis.Message, error) {
			// Skip the empty messages that the release of a failed attempt sends.
			for {
				if m, err := heard.ReceiveMessage(ctx); err != nil || m.Payload != "" {
					return m, err
				}
			}
		}
		first := strings.Fields(c.tickets("k")[0])[1]
		holder.Ticket = "1 1-holder" // act as a holder that has waited
		c.release(c.clients[0], holder)
		next := c.awaitNext(got, 5*time.Second)
		if m, err := told(); err != nil || m.Channel != first {
			c.t.Errorf("told on %v (%v), want the channel of the first's process", m, err)
		}
		c.release(c.clients[next.index], next.Lease)
		next = c.awaitNext(got, 5*time.Second)
		if m, err := told(); err != nil || m.Channel == first {
			c.t.Errorf("then told on %v (%v), want that of the second's", m, err)
		}
		c.release(c.clients[next.index], next.Lease)
	})
}

// A waiter that gives up leaves no entry, whatever its position and progress, and the waiters
// behind it move up.
func TestWaiterThatGivesUpLeavesTheTicketQueue(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		holder := c.holdEverywhere()
		got, gone := make(chan waiterResult, 2), make(chan waiterResult, 2)
		ctx, cancel := context.WithCancel(c.t.Context())
		defer cancel()
		c.startWaiter(ctx, 0, gone)
		c.startWaiter(ctx, 1, gone)
		c.startWaiter(c.t.Context(), 2, got)
		cancel()
		for range 2 {
			if s := <-gone; !errors.Is(s.err, context.Canceled) {
				c.t.Errorf("caller %d: %v", s.index, s.err)
			}
		}
		eventually(c.t, "only one is left", func() bool { return c.entryCount("k") == len(c.servers) })
		c.release(c.clients[0], holder)
		if !c.servedWithin(got, wakeUpLimit) {
			c.t.Error("the next was not told")
		}
		next := c.awaitNext(got, 5*time.Second)
		c.release(c.clients[2], next.Lease)
		c.wantNothingLeft()
	})
}

// A ticket's timestamp follows the clocks of a majority of the nodes, not the client's clock. The
// waiter keeps that ticket.
func TestTicketsUseTheClocksOfTheNodes(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		const ahead = time.Hour
		servers := redistest.StartClocked(t, f, quorumSize)
		for _, s := range servers {
			if err := s.FixedClock(); err != nil {
				t.Skip("not checked: ", err)
			}
			s.SetClock(ahead)
		}
		firstRequest := time.Now()
		c := newQueueRig(t, servers)
		holder := c.holdEverywhere()
		ctx, cancel := context.WithCancel(c.t.Context())
		defer cancel()
		began := time.Now()
		want, waited := newLease("k", queueTestTTL), make(chan struct{})
		go func() {
			defer close(waited)
			_, _ = c.clients[1].Wait(ctx, want)
		}()
		c.awaitExists(redis.TicketQueueKey("k"), 1)
		cancel()
		<-waited

		// A client reads a node's clock from a reply, and can be wrong by half of that round trip.
		margin := time.Since(firstRequest) / 2
		earliest, latest := began.Add(ahead-margin), time.Now().Add(ahead+margin)
		for _, s := range c.servers {
			all := s.Client().ZRangeWithScores(c.t.Context(), redis.TicketQueueKey("k"), 0, -1).Val()
			if len(all) != 1 {
				c.t.Fatalf("%d are in the queue of %s", len(all), s.Addr)
			}
			ticket := fmt.Sprint(all[0].Member)
			if !strings.HasPrefix(ticket, fmt.Sprintf("%.0f-", all[0].Score)) || strings.Contains(ticket, want.Owner) {
				c.t.Errorf("ticket %q has the score %v", ticket, all[0].Score)
			}
			if came := time.UnixMicro(int64(all[0].Score)); came.Before(earliest) || came.After(latest) {
				c.t.Errorf("it came at %v, want between %v and %v", came, earliest, latest)
			}
		}
		if err := c.clients[1].Release(c.t.Context(), want); err != nil {
			c.t.Error(err)
		}
		c.release(c.clients[0], holder)
		c.wantNothingLeft()
	})
}
