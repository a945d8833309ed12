package redis_test

import (
	"context"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A waiter fails to leave the queue because the server is down. When the lock is later handed to
// it, its process must release the lock at once, so the next waiter is delayed by only a round
// trip.
func TestLeakedQueueEntryDelaysNextWaiterByOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newSimServer(t, 1)
		join := func() *simNetwork { return &simNetwork{simServer: b, random: rand.New(rand.NewPCG(1, 2))} }
		one, two := newBackend(t, join().client(t)), newBackend(t, join().client(t))
		holder, first, second := newLease("k", 10*time.Second), newLease("k", 10*time.Second), newLease("k", 10*time.Second)
		if _, err := two.Acquire(t.Context(), holder); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := one.Wait(ctx, first); err == nil {
			t.Fatal("a lock that is held was passed on")
		}
		b.stop()
		if err := one.Release(t.Context(), first); err == nil {
			t.Fatal("a server that is down was left")
		}
		b.start()
		three := newBackend(t, join().client(t)) // a new client has no broken connection
		var told time.Time
		waited := make(chan error, 1)
		go func() {
			_, err := three.Wait(t.Context(), second)
			told = time.Now()
			waited <- err
		}()
		time.Sleep(time.Second)
		// Wait until the holder has reconnected.
		retryWhileUnknown(t, func() error { return two.Renew(t.Context(), holder) })
		released := time.Now()
		if err := two.Release(t.Context(), holder); err != nil {
			t.Error(err)
		}
		if err := <-waited; err != nil || told.Sub(released) > 10*time.Millisecond {
			t.Errorf("the next waiter was told after %v (error %v)", told.Sub(released), err)
		}
		if err := three.Release(t.Context(), second); err != nil {
			t.Error(err)
		}
		b.wantNothingLeft(t)
	})
}

// Nobody cleans up a queue whose last process died, so it expires by itself. That holds even if the
// lock could not be passed on and the dequeued waiter was put back.
func TestHandoffQueueExpiresAfterAWaiterIsPutBack(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, s.Client())
		// Keep the dead waiter's inbox subscribed for now, or its entry would be dropped.
		inbox := c.Subscribe(ctx, "distmutex:1:wake:dead")
		defer inbox.Close()
		if _, err := inbox.Receive(ctx); err != nil {
			t.Fatal(err)
		}
		for verb, pass := range map[string]func(held backend.Lease){
			"release": func(held backend.Lease) { mustRelease(t, b, held) },
			// Free the lock without a release, so that a newcomer's Wait tries to pass it to the
			// first waiter.
			"wait": func(backend.Lease) {
				c.Del(ctx, "k")
				_, err := b.Wait(ctx, newLease("k", time.Second))
				wantCause(t, "wait", err, "token counter")
			},
		} {
			held := mustAcquire(t, b, newLease("k", 10*time.Second))
			c.ZAdd(ctx, redis.HandoffKey("k"), goredis.Z{Score: 1, Member: "7 distmutex:1:wake:dead 20000 0 nobody"})
			c.Expire(ctx, redis.HandoffKey("k"), time.Minute)
			// A malformed counter prevents any grant.
			c.Set(ctx, redis.CounterKey("k"), "none", time.Minute)
			pass(held)
			if left := c.PTTL(ctx, redis.HandoffKey("k")).Val(); left <= 0 || left > time.Minute {
				t.Errorf("%s: the queue ends after %v, want a minute at most", verb, left)
			}
			c.Del(ctx, redis.HandoffKey("k"), redis.CounterKey("k"))
		}
	})
}

// A closed Backend can be garbage collected, even if it failed to remove a waiter's queue entry.
func TestClosedBackendIsGarbageCollected(t *testing.T) {
	t.Parallel()
	s := redistest.StartNew(t, redistest.Miniredis)
	p := redistest.NewProxy(t, s.Addr)
	mustAcquire(t, newBackend(t, s.Client()), newLease("k", 20*time.Second))
	client := defaultClient(t, p.Addr, func(o *goredis.Options) { o.MaxRetries = -1 })
	closed := func() weak.Pointer[redis.Backend] {
		b, err := redis.New(client, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		want, waited := newLease("k", 10*time.Second), make(chan error)
		go func() { _, err := b.Wait(ctx, want); waited <- err }()
		eventually(t, "it is in the queue", func() bool { return s.Look().ZCard(t.Context(), redis.HandoffKey("k")).Val() == 1 })
		cancel()
		<-waited
		p.Refuse(true)
		p.Cut()
		if err := b.Release(t.Context(), want); err == nil {
			t.Error("a server that can't be reached was left")
		}
		mustClose(t, b)
		return weak.Make(b)
	}()
	eventually(t, "it is forgotten", func() bool { runtime.GC(); return closed.Value() == nil })
}

// If a lock's side key holds data of the wrong type, Release still succeeds, but a caller that
// tries to join the queue gets an error.
func TestReleaseSurvivesASideKeyOfTheWrongType(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, s.Client())
		held := mustAcquire(t, b, newLease("k", 10*time.Second))
		c.Set(ctx, redis.HandoffKey("k"), "by hand", time.Minute)
		want := newLease("k", 10*time.Second)
		_, err := b.Wait(ctx, want)
		wantCause(t, "wait", err, "WRONGTYPE")
		mustRelease(t, b, want)
		mustRelease(t, b, held)
		if got := lockKeys(t, c); len(got) != 0 {
			t.Errorf("there are %q", got)
		}

		c.Del(ctx, redis.HandoffKey("k"))
		held = mustAcquire(t, b, newLease("k", 10*time.Second))
		c.ZAdd(ctx, redis.HandoffKey("k"), goredis.Z{Score: 1, Member: "7 distmutex:1:wake:dead 20000 0 nobody"})
		c.Del(ctx, redis.CounterKey("k"))
		c.HSet(ctx, redis.CounterKey("k"), "by", "hand")
		mustRelease(t, b, held)
		if got := lockKeys(t, c); len(got) != 0 {
			t.Errorf("there are %q", got)
		}
	})
}

// A virtual machine may be restored twice from one snapshot. Both copies of a process then receive
// each other's messages, but each must accept only its own grants.
func TestCopiesOfAProcessTakeOnlyTheirOwnLocks(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, other := s.Client(), newBackend(t, s.Client())
		one, copied := newBackend(t, s.Client()), newBackend(t, s.Client())
		copied.CopyOf(one)
		first, second := newLease("first", 20*time.Second), newLease("second", 20*time.Second)
		heldFirst, heldSecond := mustAcquire(t, other, newLease("first", 20*time.Second)), mustAcquire(t, other, newLease("second", 20*time.Second))
		gotFirst, gotSecond := queueWaiter(t, one, c, first), queueWaiter(t, copied, c, second)
		mustRelease(t, other, heldFirst)
		a := (<-gotFirst).mustGrant(t, first)
		mustRelease(t, other, heldSecond)
		b := (<-gotSecond).mustGrant(t, second)
		if a.Token == b.Token {
			t.Errorf("the grant of one counts for the other: both have token %d", a.Token)
		}
		mustRelease(t, one, a)
		mustRelease(t, copied, b)
	})
}

// A replica is promoted and takes over the address, and the old primary becomes its replica. A
// waiter that is still subscribed at the old primary gets no grant, since the new primary counts
// only its own subscribers. The waiter soon subscribes at the new primary.
func TestWaiterSubscribedAtAReplicaGetsNoGrant(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		servers := redistest.Start(t, f, 2, "--repl-diskless-sync-delay", "0")
		old, next := servers[0], servers[1]
		var addr atomic.Value
		addr.Store(old.Addr)
		moved := newUnguardedBackend(t, defaultClient(t, old.Addr, withDialTarget(&addr)))
		held := mustAcquire(t, moved, newLease("k", 30*time.Second))
		want := newLease("k", 20*time.Second)
		got := queueWaiter(t, moved, old.Client(), want)
		makeReplicaOf(t, next, old.Addr)
		eventually(t, "the replica has all", func() bool {
			return next.Client().Exists(t.Context(), "k", redis.HandoffKey("k")).Val() == 2
		})
		next.Client().Do(t.Context(), "replicaof", "no", "one")
		addr.Store(next.Addr) // first, or a poll of the waiter could find only a replica
		makeReplicaOf(t, old, next.Addr)

		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		others := newUnguardedBackend(t, next.Client())
		for range 3 { // three contenders never leave the lock free
			all.Go(func() { takeTurns(ctx, others) })
		}
		eventually(t, "the others are in the queue", func() bool {
			return next.Client().ZCard(t.Context(), redis.HandoffKey("k")).Val() >= 3
		})
		mustRelease(t, moved, held)
		last := (<-got).mustGrant(t, want)
		if ownerOf(next.Client(), "k") != want.Owner {
			t.Error("two have the lock")
		}
		cancel()
		all.Wait()
		mustRelease(t, moved, last)
	})
}

// withDialTarget returns an option that makes a client dial whichever address addr currently holds.
func withDialTarget(addr *atomic.Value) func(*goredis.Options) {
	return func(o *goredis.Options) {
		o.Dialer = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr.Load().(string))
		}
	}
}

// takeTurns repeatedly waits for the lock, holds it for a moment and releases it, until ctx ends.
func takeTurns(ctx context.Context, b *redis.Backend) {
	for ctx.Err() == nil {
		want := newLease("k", 20*time.Second)
		if _, err := b.Wait(ctx, want); err == nil {
			sleepUnlessDone(ctx, 20*time.Millisecond)
		}
		_ = b.Release(context.WithoutCancel(ctx), want)
	}
}

// A waiter keeps its place in the queue even if it polls without a subscription, for example while
// it is subscribing again.
func TestHandoffEntryOutlivesALostSubscription(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		p, c := redistest.NewProxy(t, s.Addr), s.Client()
		b, other := newBackend(t, redistest.NewClient(t, p.Addr)), newBackend(t, s.Client())
		// The client gives up on a silent subscription after two heartbeats. Make that long enough
		// for the waiter to poll meanwhile.
		b.SetHeartbeat(time.Second)
		held := mustAcquire(t, other, newLease("k", 20*time.Second))
		first, second := newLease("k", 20*time.Second), newLease("k", 20*time.Second)
		got := queueWaiter(t, b, c, first)
		next := queueWaiter(t, other, c, second)
		deaf := p.KeepReply(1, "subscribe")
		c.ClientKillByFilter(t.Context(), "type", "pubsub")
		<-deaf
		eventually(t, "both listen", func() bool { return b.Listening("k") && other.Listening("k") })
		time.Sleep(100 * time.Millisecond) // let the waiters poll after resubscribing
		mustRelease(t, other, held)
		if ownerOf(c, "k") != first.Owner {
			t.Fatal("the lock is not the first one's")
		}
		releaseShortLease(t, b, (<-got).mustGrant(t, first))
		releaseShortLease(t, other, (<-next).mustGrant(t, second))
	})
}
