package cas_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// crowd is a set of simulated processes that compete for the key "k" of a healthy store, with
// default options.
type crowd struct {
	t          *testing.T
	server     *fakeServer
	watch      bool
	writeDelay time.Duration // a write takes this much longer than a read
	ctx        context.Context
	running    sync.WaitGroup

	holds, requests, currentHolders atomic.Int64
}

// runWithAndWithoutWatch runs f twice: for a store with Watch, and for a store with only Get and
// Swap.
func runWithAndWithoutWatch(t *testing.T, name string, f func(*testing.T, *crowd)) {
	for _, watch := range []bool{true, false} {
		runInBubble(t, fmt.Sprint(name, ",watch=", watch), func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			c := &crowd{t: t, server: newFakeServer(fineClockResolution), watch: watch, ctx: ctx}
			defer c.running.Wait()
			defer cancel()
			f(t, c)
		})
	}
}

// newClient returns a client whose round trip varies by a fifth.
func (c *crowd) newClient(roundTrip time.Duration) *client {
	cl := newClient(c.t, c.server, c.watch, nil)
	wantErrorIs(c.t, "Check", cl.Check(c.ctx), nil)
	cl.setRoute(func(ctx context.Context, r request) error {
		c.requests.Add(1)
		if r.op == "swap" {
			time.Sleep(c.writeDelay)
		}
		time.Sleep(roundTrip*4/10 + rand.N(roundTrip/5+1))
		r.apply()
		time.Sleep(roundTrip*4/10 + rand.N(roundTrip/5+1))
		return ctx.Err()
	})
	return cl
}

func (c *crowd) newSession(cl *client) *mutex.Session {
	s, err := mutex.NewSession(cl.Backend, nil)
	wantErrorIs(c.t, "NewSession", err, nil)
	c.t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

// holdFor holds the key for a while.
func (c *crowd) holdFor(ctx context.Context, s *mutex.Session, work time.Duration) error {
	h, err := s.Mutex("k").Hold(ctx)
	if err != nil {
		return err
	}
	if c.holds.Add(1); c.currentHolders.Add(1) > 1 {
		c.t.Error("two holders")
	}
	time.Sleep(work)
	c.currentHolders.Add(-1)
	return h.Unlock(c.ctx)
}

// lockContextFunc derives the context of one Lock, and so decides when the caller gives up.
type lockContextFunc func(context.Context) (context.Context, context.CancelFunc)

func deadlineAfter(d time.Duration) lockContextFunc {
	return func(ctx context.Context) (context.Context, context.CancelFunc) { return context.WithTimeout(ctx, d) }
}

func cancelledAfter(d time.Duration) lockContextFunc {
	return func(ctx context.Context) (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(ctx)
		time.AfterFunc(d, cancel)
		return ctx, cancel
	}
}

// startBusyProcesses starts n processes that lock the key again and again.
func (c *crowd) startBusyProcesses(n int, roundTrip, work time.Duration, limit lockContextFunc) {
	for range n {
		s := c.newSession(c.newClient(roundTrip))
		c.running.Go(func() {
			time.Sleep(rand.N(time.Duration(n) * roundTrip))
			for c.ctx.Err() == nil {
				ctx, cancel := limit(c.ctx)
				_ = c.holdFor(ctx, s, work)
				cancel()
			}
		})
	}
}

// countDuring sleeps for d, and returns the numbers of holds and of requests in that time.
func (c *crowd) countDuring(d time.Duration) (holds, requests int64) {
	holds, requests = c.holds.Load(), c.requests.Load()
	time.Sleep(d)
	return c.holds.Load() - holds, c.requests.Load() - requests
}

// wantNewcomerServed starts one more process, and fails the test unless it gets the key within
// limit.
func (c *crowd) wantNewcomerServed(roundTrip, limit time.Duration) {
	c.t.Helper()
	s, began := c.newSession(c.newClient(roundTrip)), time.Now()
	ctx, cancel := cancelledAfter(limit)(c.ctx)
	defer cancel()
	if err := c.holdFor(ctx, s, 0); err != nil {
		c.t.Errorf("a process with a round trip of %v, after %v: %v", roundTrip, limit, err)
	}
	c.t.Logf("served after %v", time.Since(began))
}

// A waiter with high latency can't announce itself in the lock's record, which changes too often.
// The waiter must still get the key. If there is one busy process, that process finds the waiter by
// checking the queue. If there are several, they keep changing the queue too, so the waiter has to
// pause them with the barrier.
func TestFarWaiterIsServed(t *testing.T) {
	for _, near := range []int{1, 3} {
		for _, far := range []time.Duration{50 * ms, 200 * ms} {
			runWithAndWithoutWatch(t, fmt.Sprint(near, " near,", far), func(t *testing.T, c *crowd) {
				c.startBusyProcesses(near, 2*ms, 5*ms, context.WithCancel)
				time.Sleep(200 * ms)
				c.wantNewcomerServed(far, 2*time.Second+30*far)
			})
		}
	}
}

// Grants are infrequent, but the record still changes within each of the waiter's round trips. The
// waiter must get the key anyway.
func TestFarWaiterIsServedDespiteLongHolds(t *testing.T) {
	for _, test := range []struct{ work, idle, far time.Duration }{
		{work: 300 * ms, idle: 250 * ms, far: 400 * ms},
		{work: 520 * ms, idle: 0, far: 700 * ms},
	} {
		runWithAndWithoutWatch(t, fmt.Sprint(test), func(t *testing.T, c *crowd) {
			near := c.newSession(c.newClient(2 * ms))
			c.running.Go(func() {
				for c.holdFor(c.ctx, near, test.work) == nil {
					time.Sleep(test.idle)
				}
			})
			time.Sleep(time.Second)
			c.wantNewcomerServed(test.far, 2*time.Second+30*test.far)
		})
	}
}

func TestFarWaiterIsServedIfTokensDoNotFollowTheClock(t *testing.T) {
	runWithAndWithoutWatch(t, "no clock", func(t *testing.T, c *crowd) {
		c.server.clockResolution = 0
		c.startBusyProcesses(1, 2*ms, 5*ms, context.WithCancel)
		time.Sleep(200 * ms)
		c.wantNewcomerServed(50*ms, 3*time.Second)
	})
}

// The waiter always finds the key free, but another client always writes first. The waiter must
// still join the queue and get the key.
func TestFarWaiterJoinsWithoutSeeingAHolder(t *testing.T) {
	runWithAndWithoutWatch(t, "short holds", func(t *testing.T, c *crowd) {
		near, far := c.newClient(0), c.newClient(0)
		far.setRoute(func(ctx context.Context, r request) error {
			if r.op == "swap" && r.key == "k" {
				if held, err := near.Acquire(ctx, newLease("k", fmt.Sprint(time.Now()), time.Minute)); err == nil {
					near.Release(ctx, held)
				}
			}
			time.Sleep(50 * ms)
			r.apply()
			return nil
		})
		wantServed(t, startWait(c.ctx, far, "far"), 3*time.Second)
	})
}

// Lock begins with an Acquire. Here that Acquire always finds the key free, but its write always
// conflicts with the nearby client's. Acquire must give up, so that Lock joins the queue.
func TestDistantClientGetsAKeyThatIsOftenHeldBriefly(t *testing.T) {
	runWithAndWithoutWatch(t, "every 20 ms", func(t *testing.T, c *crowd) {
		near := c.newSession(c.newClient(100 * time.Microsecond))
		c.running.Go(func() {
			for c.holdFor(c.ctx, near, 0) == nil {
				time.Sleep(20 * ms)
			}
		})
		time.Sleep(200 * ms)
		c.wantNewcomerServed(50*ms, 3*time.Second)
	})
}

func TestLockKeepsItsThroughputWhenWaitersGiveUp(t *testing.T) {
	effort.Full(t, "half a minute of 20 impatient processes")
	for name, limit := range map[string]lockContextFunc{"deadline": deadlineAfter(time.Second), "cancel": cancelledAfter(time.Second)} {
		runWithAndWithoutWatch(t, name, func(t *testing.T, c *crowd) {
			c.startBusyProcesses(20, 50*ms, 10*ms, limit)
			time.Sleep(3 * time.Second)
			holds, requests := c.countDuring(20 * time.Second)
			t.Logf("%d holds a minute, %d requests a second", 3*holds, requests/20)
			if holds < 30 {
				t.Errorf("%d holds in 20 s, where there is room for 75", holds)
			}
			c.wantNewcomerServed(50*ms, 20*time.Second)
		})
	}
}

func TestHandOversDoNotSlowDownWithManyWaiters(t *testing.T) {
	effort.Full(t, "what many keys or clients cost")
	for _, n := range []int{2, max(30, effort.Rounds(100))} {
		runWithAndWithoutWatch(t, fmt.Sprint(n), func(t *testing.T, c *crowd) {
			c.startBusyProcesses(n, 2*ms, 5*ms, context.WithCancel)
			time.Sleep(2 * time.Second)
			holds, requests := c.countDuring(3 * time.Second)
			t.Logf("%d holds a second, %d requests each", holds/3, requests/max(holds, 1))
			if holds < 3*40 || requests > 30*holds {
				t.Errorf("%d holds and %d requests in 3 s", holds, requests)
			}
		})
	}
}

func TestLockThatNobodyElseWantsCostsThreeRequests(t *testing.T) {
	runWithAndWithoutWatch(t, "a tight loop", func(t *testing.T, c *crowd) {
		c.startBusyProcesses(1, 2*ms, 5*ms, context.WithCancel)
		if holds, requests := c.countDuring(3 * time.Second); requests > 3*holds+3+2 {
			t.Errorf("%d holds took %d requests, want three each and a check of the queue in each second", holds, requests)
		}
		if c.server.data(cas.QueueKey("k")) != "" {
			t.Error("it has a queue")
		}
	})
}

func TestPollsDoNotDelayAFreeLock(t *testing.T) {
	effort.Long(t, "600 waiters of one process")
	runWithAndWithoutWatch(t, "200 requests a second", func(t *testing.T, c *crowd) {
		holder, process := c.newClient(0), c.newClient(0)
		connections := make(chan struct{}, 4)
		process.setRoute(func(ctx context.Context, r request) error {
			connections <- struct{}{}
			time.Sleep(20 * ms)
			r.apply()
			<-connections
			return ctx.Err()
		})
		for i := range 600 {
			key := fmt.Sprint(i)
			mustAcquire(t, holder, newLease(key, "holder", time.Hour))
			c.running.Go(func() { process.Wait(c.ctx, newLease(key, "waiter", time.Minute)) })
			time.Sleep(100 * ms)
		}
		began := time.Now()
		mustAcquire(t, process, newLease("free", "a", time.Minute))
		if took := time.Since(began); took > time.Second {
			t.Errorf("a free lock took %v", took)
		}
	})
}

func TestManyWaitersOfOneProcessSendFewRequests(t *testing.T) {
	effort.Long(t, "300 waiters of one process")
	const n = 300
	for _, keys := range []int{1, n} {
		runWithAndWithoutWatch(t, fmt.Sprint(keys, " keys"), func(t *testing.T, c *crowd) {
			holder, process := c.newClient(0), c.newClient(2*ms)
			var release []func()
			for k := range keys {
				held := mustAcquire(t, holder, newLease(fmt.Sprint(k), "holder", time.Hour))
				release = append(release, func() { wantErrorIs(t, "Release", holder.Release(c.ctx, held), nil) })
			}
			var waiters sync.WaitGroup
			for i := range n {
				waiters.Go(func() {
					got, err := process.Wait(c.ctx, newLease(fmt.Sprint(i%keys), fmt.Sprint(i), time.Minute))
					if err != nil || process.Release(c.ctx, got) != nil {
						t.Errorf("Wait: %+v, %v", got, err)
					}
				})
			}
			_, joining := c.countDuring(4 * time.Second)
			_, idle := c.countDuring(4 * time.Second)
			began, before := time.Now(), c.requests.Load()
			for _, f := range release {
				f()
			}
			waiters.Wait()
			serving := c.requests.Load() - before
			t.Logf("requests of each: %d in the first 4 s, %d in the next, %d in the %v of serving", joining/n, idle/n, serving/n, time.Since(began))
			if joining > 50*n || idle > 10*n || serving > 40*n {
				t.Errorf("sent %d requests to join, %d in 4 s of waiting, and %d to be served", joining, idle, serving)
			}
		})
	}
}

// Clients whose clocks are wrong see time pass only when the store's clock ticks, once a second. A
// waiter with high latency must still get the key.
func TestFarWaiterIsServedOnACoarseClock(t *testing.T) {
	runWithAndWithoutWatch(t, "clients are 5 s behind", func(t *testing.T, c *crowd) {
		c.server.clockResolution = time.Second
		c.server.clockOffset = 5 * time.Second
		c.startBusyProcesses(3, 2*ms, 5*ms, context.WithCancel)
		time.Sleep(200 * ms)
		c.wantNewcomerServed(40*ms, 15*time.Second)
	})
}
