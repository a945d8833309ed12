package cas_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// injectConflicts makes the next n Swaps of c fail with a conflict, by rewriting the record just
// before each of them.
func injectConflicts(c *client, n int) {
	c.setRoute(func(_ context.Context, r request) error {
		if s := c.server; r.op == "swap" && n > 0 {
			n--
			s.withLock(func() { s.put(r.key, s.records[r.key].Data) })
		}
		r.apply()
		return nil
	})
}

func TestHolderDoesNotPauseAfterConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := newCheckedClient(t, newFakeServer(fineClockResolution)), time.Now()
		held := mustAcquire(t, c, newLease("k", "a", time.Minute))
		injectConflicts(c, 20)
		wantErrorIs(t, "Renew", c.Renew(t.Context(), held), nil)
		injectConflicts(c, 20)
		wantErrorIs(t, "Park", c.Park(t.Context(), held, time.Hour, backend.Holder{}), nil)
		injectConflicts(c, 20)
		wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
		if took := time.Since(began); took > 0 {
			t.Errorf("the holder paused for %v", took)
		}
	})
}

// A waiter joins and leaves the queue just before each of the holder's writes. The holder must
// still renew in time.
func TestHolderRenewsWhileWaitersComeAndGo(t *testing.T) {
	for _, tick := range []time.Duration{fineClockResolution, time.Second} {
		runInBubble(t, "a clock of "+tick.String(), func(t *testing.T) {
			const ttl = 10 * time.Second
			s := newFakeServer(tick)
			holder, waiter := newCheckedClient(t, s), newCheckedClient(t, s)
			held := mustAcquire(t, holder, newLease("k", "holder", ttl))
			waiters := 0
			holder.setRoute(func(ctx context.Context, r request) error {
				if r.op == "swap" {
					waiters++
					want := newLease("k", strconv.Itoa(waiters), ttl)
					impatient, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
					defer cancel()
					_, err := waiter.Wait(impatient, want)
					wantErrorIs(t, "Wait", err, context.DeadlineExceeded)
					wantErrorIs(t, "Release", waiter.Release(ctx, want), nil)
				}
				r.apply()
				return nil
			})
			for range 3 {
				began := time.Now()
				time.Sleep(ttl / 3)
				wantErrorIs(t, "Renew", holder.Renew(t.Context(), held), nil)
				if took := time.Since(began); took > ttl*2/3 {
					t.Errorf("renewed %v into a term of %v", took, ttl)
				}
			}
		})
	}
}

func TestWaitersKeepTheirOrderBehindAHolderThatDoesNotRenew(t *testing.T) {
	for _, tick := range []time.Duration{fineClockResolution, time.Second} {
		runInBubble(t, "a clock of "+tick.String(), func(t *testing.T) {
			const n = 12
			s, served := newFakeServer(tick), make(chan int, n)
			mustAcquire(t, newCheckedClient(t, s), newLease("k", "holder", 10*time.Second))
			time.Sleep(4500 * time.Millisecond)
			for i := range n {
				c := newCheckedClient(t, s)
				go func() {
					held, err := c.Wait(t.Context(), newLease("k", strconv.Itoa(i), time.Minute))
					wantErrorIs(t, "Wait", err, nil)
					served <- i
					wantErrorIs(t, "Release", c.Release(context.Background(), held), nil)
				}()
				time.Sleep(300 * time.Millisecond)
			}
			time.Sleep(time.Second)
			if seen, err := newCheckedClient(t, s).Inspect(t.Context(), "k"); err != nil || seen.Waiting != n {
				t.Errorf("%d are waiting (%v), want %d", seen.Waiting, err, n)
			}
			for want := range n {
				if got := <-served; got != want {
					t.Errorf("turn %d went to waiter %d", want, got)
				}
			}
			synctest.Wait()
		})
	}
}

// The holder has high latency, and renews late, as it would after a failed renewal. The arriving
// waiters must not make that renewal fail.
func TestLateRenewalSucceedsWhileWaitersKeepArriving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		holder, near := newCheckedClient(t, s), newCheckedClient(t, s)
		held := mustAcquire(t, holder, newLease("k", "holder", 10*time.Second))
		holder.setRoute(func(_ context.Context, r request) error {
			time.Sleep(200 * time.Millisecond)
			r.apply()
			return nil
		})
		time.Sleep(5 * time.Second)
		ctx, stop := context.WithCancel(t.Context())
		var waiters sync.WaitGroup
		defer waiters.Wait()
		defer stop()
		for i := range 100 {
			waiters.Go(func() {
				if sleep.For(ctx, time.Duration(i)*50*time.Millisecond) {
					near.Wait(ctx, newLease("k", strconv.Itoa(i), time.Minute))
				}
			})
		}
		time.Sleep(2500 * time.Millisecond)
		wantErrorIs(t, "Renew", holder.Renew(t.Context(), held), nil)
	})
}

// The waiters have the same latency as the holder, and wait again as soon as they have given up.
// Every renewal must still succeed.
func TestHolderKeepsItsLockAmongManyImpatientWaiters(t *testing.T) {
	effort.Long(t, "three minutes of 40 impatient clients")
	for _, patience := range []time.Duration{time.Second, 1500 * time.Millisecond, 2 * time.Second} {
		runInBubble(t, patience.String(), func(t *testing.T) {
			const ttl = 10 * time.Second
			s := newFakeServer(fineClockResolution)
			far := func() *client {
				c := newCheckedClient(t, s)
				c.setRoute(func(_ context.Context, r request) error {
					time.Sleep(20*time.Millisecond + rand.N(10*time.Millisecond))
					r.apply()
					time.Sleep(25 * time.Millisecond)
					return nil
				})
				return c
			}
			holder := far()
			held := mustAcquire(t, holder, newLease("k", "holder", ttl))
			ctx, stop := context.WithCancel(t.Context())
			var waiters sync.WaitGroup
			defer waiters.Wait()
			defer stop()
			for i := range 40 {
				c := far()
				waiters.Go(func() {
					time.Sleep(rand.N(patience))
					for n := 0; ctx.Err() == nil; n++ {
						want := newLease("k", fmt.Sprint(i, "/", n), ttl)
						impatient, cancel := context.WithTimeout(ctx, patience)
						c.Wait(impatient, want)
						cancel()
						c.Release(ctx, want)
					}
				})
			}
			for began := time.Now(); time.Since(began) < time.Minute; {
				last := time.Now()
				time.Sleep(ttl / 3)
				if err := holder.Renew(t.Context(), held); err != nil {
					t.Fatalf("Renew, %v into the term: %v", time.Since(last), err)
				}
			}
		})
	}
}

func TestWaiterDoesNotSpinNearExpiryOnACoarseClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(time.Second)
		mustAcquire(t, newCheckedClient(t, s), newLease("k", "dead", 10*time.Second))
		time.Sleep(11 * time.Second)
		c := newClient(t, s, false, &cas.Options{Poll: 100 * time.Millisecond})
		sent := c.countRequests(func() {
			_, err := c.Wait(t.Context(), newLease("k", "waiter", time.Second))
			wantErrorIs(t, "Wait", err, nil)
		})
		if sent > 25 {
			t.Errorf("sent %d requests in a second", sent)
		}
	})
}

// Release usually skips its write if the key is held by another owner or reserved for a waiter. But
// it must write if a delayed Swap of its own client could still take the key.
func TestReleaseCancelsALateSwap(t *testing.T) {
	for _, verb := range []string{"Transfer", "Acquire with a ticket"} {
		runInBubble(t, verb, func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			holder := newCheckedClient(t, s)
			held := mustAcquire(t, holder, newLease("k", "holder", time.Minute))
			c, want := newCheckedClient(t, s), newLease("k", "late", time.Minute)
			var late request
			keep := func(_ context.Context, r request) error { late = r; return errReset }
			var err error
			if verb == "Transfer" {
				c.intercept("k", "swap", 0, keep)
				_, err = c.Transfer(t.Context(), held, want)
			} else {
				want.Ticket = ticketAfterAFailure(t, c, "late")
				wantErrorIs(t, "Release", holder.Release(t.Context(), held), nil)
				c.intercept("k", "swap", 0, keep)
				_, err = c.Acquire(t.Context(), want)
				// Fail the client's next read of the queue, so that it can't pass its turn to the
				// next waiter.
				c.intercept(cas.QueueKey("k"), "get", 0, failingRoute)
				held.Token = 0
			}
			wantErrorIs(t, verb, err, backend.ErrUnavailable)
			wantErrorIs(t, "Release", c.Release(t.Context(), want), nil)
			late.apply()
			if seen, err := c.Inspect(t.Context(), "k"); err != nil || seen.Token != held.Token {
				t.Errorf("Inspect: %+v, %v; want the token %d", seen, err, held.Token)
			}
			before := s.data("k")
			wantErrorIs(t, "Release", c.Release(t.Context(), newLease("k", "next", time.Hour)), nil)
			if s.data("k") != before {
				t.Error("the next Release wrote the lock's record, with nothing to cancel")
			}
		})
	}
}

// skewedStore widens the store's clock bounds by 8 s, like a client that is configured for more
// clock skew between the servers.
type skewedStore struct{ cas.Store }

func (s skewedStore) Get(ctx context.Context, key string) (cas.Entry, error) {
	e, err := s.Store.Get(ctx, key)
	e.Latest = e.Latest.Add(8 * time.Second)
	return e, err
}

func TestWaiterWithALargerClockSkewJoinsTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(time.Second)
		holder := newCheckedClient(t, s)
		held := mustAcquire(t, holder, newLease("k", "holder", 10*time.Second))
		waiter, err := cas.New(skewedStore{&link{server: s}}, nil)
		wantErrorIs(t, "New", err, nil)
		go waiter.Wait(t.Context(), newLease("k", "waiter", time.Minute))
		time.Sleep(3 * time.Second)
		wantErrorIs(t, "Renew", holder.Renew(t.Context(), held), nil)
		time.Sleep(time.Second)
		if seen, err := holder.Inspect(t.Context(), "k"); err != nil || seen.Waiting != 1 {
			t.Errorf("%d are waiting (%v), want 1", seen.Waiting, err)
		}
	})
}

// A Swap that creates the record is delayed. If a sweep deleted the record, that Swap would succeed
// on arrival. So Release must keep the record for the TTL of that Swap's lease.
func TestReleaseByANonHolderCancelsADelayedCreate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c, other, want := newCheckedClient(t, s), newCheckedClient(t, s), newLease("k", "late", time.Hour)
		deliver := c.delayRequest("k", "swap")
		_, err := c.Acquire(t.Context(), want)
		wantErrorIs(t, "Acquire", err, backend.ErrUnavailable)
		mustAcquire(t, other, newLease("k", "holder", time.Second))
		wantErrorIs(t, "Release", c.Release(t.Context(), want), nil)
		time.Sleep(30 * time.Minute)
		mustAcquire(t, other, newLease("starts a sweep", "a", time.Second))
		time.Sleep(time.Minute)
		deliver()
		mustAcquire(t, other, newLease("k", "next", time.Second))
	})
}

// Two Transfers of one client get no reply, and the Transfer that read the older version fails
// last. Release must still cancel the newer Transfer's write.
func TestClientRemembersEachUnansweredGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c, holder := newCheckedClient(t, s), newCheckedClient(t, s)
		held := mustAcquire(t, holder, newLease("k", "holder", time.Hour))
		c.delayRequest("k", "swap")
		go c.Transfer(t.Context(), held, newLease("k", "older", time.Minute))
		time.Sleep(time.Second)
		wantErrorIs(t, "Renew", holder.Renew(t.Context(), held), nil)
		var late request
		c.intercept("k", "swap", 0, func(_ context.Context, r request) error { late = r; return errReset })
		newer := newLease("k", "newer", time.Minute)
		_, err := c.Transfer(t.Context(), held, newer)
		wantErrorIs(t, "Transfer", err, backend.ErrUnavailable)
		time.Sleep(10 * time.Second)
		wantErrorIs(t, "Release", c.Release(t.Context(), newer), nil)
		late.apply()
		wantErrorIs(t, "Renew", holder.Renew(t.Context(), held), nil)
	})
}
