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

// conflict makes the next n Swaps of c lose against another write.
func conflict(c *client, n int) {
	c.setRoute(func(_ context.Context, r request) error {
		if s := c.server; r.op == "swap" && n > 0 {
			n--
			s.with(func() { s.put(r.key, s.rows[r.key].Data) })
		}
		r.apply()
		return nil
	})
}

func TestHolderDoesNotPauseAfterConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := checked(t, newServer(exact)), time.Now()
		held := acquire(t, c, lease("k", "a", time.Minute))
		conflict(c, 20)
		is(t, "Renew", c.Renew(t.Context(), held), nil)
		conflict(c, 20)
		is(t, "Park", c.Park(t.Context(), held, time.Hour, backend.Holder{}), nil)
		conflict(c, 20)
		is(t, "Release", c.Release(t.Context(), held), nil)
		if took := time.Since(began); took > 0 {
			t.Errorf("the holder paused for %v", took)
		}
	})
}

// Waiters are nearer to the store than the holder, and one comes and goes before each of its writes.
func TestHolderRenewsWhileWaitersComeAndGo(t *testing.T) {
	for _, tick := range []time.Duration{exact, time.Second} {
		bubble(t, "a clock of "+tick.String(), func(t *testing.T) {
			const ttl = 10 * time.Second
			s := newServer(tick)
			holder, waiter := checked(t, s), checked(t, s)
			held := acquire(t, holder, lease("k", "holder", ttl))
			waiters := 0
			holder.setRoute(func(ctx context.Context, r request) error {
				if r.op == "swap" {
					waiters++
					want := lease("k", strconv.Itoa(waiters), ttl)
					impatient, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
					defer cancel()
					_, err := waiter.Wait(impatient, want)
					is(t, "Wait", err, context.DeadlineExceeded)
					is(t, "Release", waiter.Release(ctx, want), nil)
				}
				r.apply()
				return nil
			})
			for range 3 {
				began := time.Now()
				time.Sleep(ttl / 3)
				is(t, "Renew", holder.Renew(t.Context(), held), nil)
				if took := time.Since(began); took > ttl*2/3 {
					t.Errorf("renewed %v into a term of %v", took, ttl)
				}
			}
		})
	}
}

func TestWaitersKeepTheirOrderBehindAHolderThatDoesNotRenew(t *testing.T) {
	for _, tick := range []time.Duration{exact, time.Second} {
		bubble(t, "a clock of "+tick.String(), func(t *testing.T) {
			const n = 12
			s, served := newServer(tick), make(chan int, n)
			acquire(t, checked(t, s), lease("k", "holder", 10*time.Second))
			time.Sleep(4500 * time.Millisecond)
			for i := range n {
				c := checked(t, s)
				go func() {
					held, err := c.Wait(t.Context(), lease("k", strconv.Itoa(i), time.Minute))
					is(t, "Wait", err, nil)
					served <- i
					is(t, "Release", c.Release(context.Background(), held), nil)
				}()
				time.Sleep(300 * time.Millisecond)
			}
			time.Sleep(time.Second)
			if seen, err := checked(t, s).Inspect(t.Context(), "k"); err != nil || seen.Waiting != n {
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

// The holder's first renewal has failed, say, so it comes late. It is far from the store.
func TestLateHolderRenewsInAStreamOfWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(exact)
		holder, near := checked(t, s), checked(t, s)
		held := acquire(t, holder, lease("k", "holder", 10*time.Second))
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
					near.Wait(ctx, lease("k", strconv.Itoa(i), time.Minute))
				}
			})
		}
		time.Sleep(2500 * time.Millisecond)
		is(t, "Renew", holder.Renew(t.Context(), held), nil)
	})
}

// The waiters are as far from the store as the holder, and wait again as soon as they have given up.
func TestHolderKeepsItsLockAmongManyImpatientWaiters(t *testing.T) {
	effort.Long(t, "three minutes of 40 impatient clients")
	for _, patience := range []time.Duration{time.Second, 1500 * time.Millisecond, 2 * time.Second} {
		bubble(t, patience.String(), func(t *testing.T) {
			const ttl = 10 * time.Second
			s := newServer(exact)
			far := func() *client {
				c := checked(t, s)
				c.setRoute(func(_ context.Context, r request) error {
					time.Sleep(20*time.Millisecond + rand.N(10*time.Millisecond))
					r.apply()
					time.Sleep(25 * time.Millisecond)
					return nil
				})
				return c
			}
			holder := far()
			held := acquire(t, holder, lease("k", "holder", ttl))
			ctx, stop := context.WithCancel(t.Context())
			var waiters sync.WaitGroup
			defer waiters.Wait()
			defer stop()
			for i := range 40 {
				c := far()
				waiters.Go(func() {
					time.Sleep(rand.N(patience))
					for n := 0; ctx.Err() == nil; n++ {
						want := lease("k", fmt.Sprint(i, "/", n), ttl)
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

func TestWaiterPausesInTheLastTickOfACoarseClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(time.Second)
		acquire(t, checked(t, s), lease("k", "dead", 10*time.Second))
		time.Sleep(11 * time.Second)
		c := connect(t, s, false, &cas.Options{Poll: 100 * time.Millisecond})
		sent := c.count(func() {
			_, err := c.Wait(t.Context(), lease("k", "waiter", time.Second))
			is(t, "Wait", err, nil)
		})
		if sent > 25 {
			t.Errorf("sent %d requests in a second", sent)
		}
	})
}

// A Release spares a holder or a called waiter its write, but not while a Swap of its client may
// still take the key.
func TestReleaseCancelsALateSwap(t *testing.T) {
	for _, verb := range []string{"Transfer", "Acquire with a ticket"} {
		bubble(t, verb, func(t *testing.T) {
			s := newServer(exact)
			holder := checked(t, s)
			held := acquire(t, holder, lease("k", "holder", time.Minute))
			c, want := checked(t, s), lease("k", "late", time.Minute)
			var late request
			keep := func(_ context.Context, r request) error { late = r; return errReset }
			var err error
			if verb == "Transfer" {
				c.intercept("k", "swap", 0, keep)
				_, err = c.Transfer(t.Context(), held, want)
			} else {
				want.Ticket = ticketAfterAFailure(t, c, "late")
				is(t, "Release", holder.Release(t.Context(), held), nil)
				c.intercept("k", "swap", 0, keep)
				_, err = c.Acquire(t.Context(), want)
				c.intercept(cas.QueueKey("k"), "get", 0, fails) // so it can't pass its turn on
				held.Token = 0
			}
			is(t, verb, err, backend.ErrUnavailable)
			is(t, "Release", c.Release(t.Context(), want), nil)
			late.apply()
			if seen, err := c.Inspect(t.Context(), "k"); err != nil || seen.Token != held.Token {
				t.Errorf("Inspect: %+v, %v; want the token %d", seen, err, held.Token)
			}
			before := s.data("k")
			is(t, "Release", c.Release(t.Context(), lease("k", "next", time.Hour)), nil)
			if s.data("k") != before {
				t.Error("the next Release wrote the lock's record, with nothing to cancel")
			}
		})
	}
}

// skewed is a store whose client allows for a larger difference between the clocks of the servers.
type skewed struct{ cas.Store }

func (s skewed) Get(ctx context.Context, key string) (cas.Entry, error) {
	e, err := s.Store.Get(ctx, key)
	e.Latest = e.Latest.Add(8 * time.Second)
	return e, err
}

func TestWaiterWithALargerSkewJoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(time.Second)
		holder := checked(t, s)
		held := acquire(t, holder, lease("k", "holder", 10*time.Second))
		waiter, err := cas.New(skewed{&link{server: s}}, nil)
		is(t, "New", err, nil)
		go waiter.Wait(t.Context(), lease("k", "waiter", time.Minute))
		time.Sleep(3 * time.Second)
		is(t, "Renew", holder.Renew(t.Context(), held), nil)
		time.Sleep(time.Second)
		if seen, err := holder.Inspect(t.Context(), "k"); err != nil || seen.Waiting != 1 {
			t.Errorf("%d are waiting (%v), want 1", seen.Waiting, err)
		}
	})
}

// The late Swap finds no record again after a sweep, unless the record outlasts that Swap's term.
func TestReleaseBehindAHolderKeepsTheRecordForALateCreate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(exact)
		c, other, want := checked(t, s), checked(t, s), lease("k", "late", time.Hour)
		deliver := c.delay("k", "swap")
		_, err := c.Acquire(t.Context(), want)
		is(t, "Acquire", err, backend.ErrUnavailable)
		acquire(t, other, lease("k", "holder", time.Second))
		is(t, "Release", c.Release(t.Context(), want), nil)
		time.Sleep(30 * time.Minute)
		acquire(t, other, lease("starts a sweep", "a", time.Second))
		time.Sleep(time.Minute)
		deliver()
		acquire(t, other, lease("k", "next", time.Second))
	})
}

// Two Transfers of one client fail, and the one that was based on the older version fails last.
func TestClientRemembersEachUnansweredGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(exact)
		c, holder := checked(t, s), checked(t, s)
		held := acquire(t, holder, lease("k", "holder", time.Hour))
		c.delay("k", "swap")
		go c.Transfer(t.Context(), held, lease("k", "older", time.Minute))
		time.Sleep(time.Second)
		is(t, "Renew", holder.Renew(t.Context(), held), nil)
		var late request
		c.intercept("k", "swap", 0, func(_ context.Context, r request) error { late = r; return errReset })
		newer := lease("k", "newer", time.Minute)
		_, err := c.Transfer(t.Context(), held, newer)
		is(t, "Transfer", err, backend.ErrUnavailable)
		time.Sleep(10 * time.Second)
		is(t, "Release", c.Release(t.Context(), newer), nil)
		late.apply()
		is(t, "Renew", holder.Renew(t.Context(), held), nil)
	})
}
