package cas_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/repair"
)

const fineClockResolution = time.Microsecond

func runInBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func TestEachMethodSendsTheExpectedNumberOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClient(t, newFakeServer(fineClockResolution), true, nil)
		wantErrorIs(t, "Check", c.Check(t.Context()), nil)
		second := newClient(t, c.server, true, nil)
		var held backend.Lease
		got := []int{
			second.countRequests(func() { wantErrorIs(t, "Check", second.Check(t.Context()), nil) }),
			c.countRequests(func() { held = mustAcquire(t, c, newLease("k", "a", time.Minute)) }),
			c.countRequests(func() { wantRefused(t, c, "k") }),
			c.countRequests(func() { wantErrorIs(t, "Renew", c.Renew(t.Context(), held), nil) }),
			c.countRequests(func() { wantErrorIs(t, "Release", c.Release(t.Context(), held), nil) }),
		}
		if want := []int{4, 2, 1, 2, 1}; !slices.Equal(got, want) {
			t.Errorf("self-test, grant, refusal, renewal and release took %v requests, want %v", got, want)
		}
	})
}

func TestNewProcessGetsTheLockOfADeadHolder(t *testing.T) {
	for _, tick := range []time.Duration{fineClockResolution, time.Second} {
		runInBubble(t, tick.String(), func(t *testing.T) {
			s := newFakeServer(tick)
			s.clockOffset = -400 * 24 * time.Hour // the clients' clocks are far off
			time.Sleep(940 * time.Millisecond)
			mustAcquire(t, newCheckedClient(t, s), newLease("k", "dead", 10*time.Second))
			time.Sleep(10*time.Second - time.Microsecond)
			wantRefused(t, newCheckedClient(t, s), "k")
			time.Sleep(2*tick + time.Millisecond)
			mustAcquire(t, newCheckedClient(t, s), newLease("k", "next", time.Second))
		})
	}
}

func TestTermEndsByTheLocalClock(t *testing.T) {
	for name, s := range map[string]func() *fakeServer{
		"no clock":       func() *fakeServer { return newFakeServer(0) },
		"clock set back": func() *fakeServer { return newFakeServer(fineClockResolution) },
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := s()
			mustAcquire(t, newCheckedClient(t, s), newLease("k", "dead", 10*time.Second))
			s.withLock(func() { s.clockOffset = -time.Hour })
			time.Sleep(time.Minute)
			c := newCheckedClient(t, s)
			wantRefused(t, c, "k")
			time.Sleep(10*time.Second - time.Microsecond)
			wantRefused(t, c, "k")
			time.Sleep(time.Microsecond)
			mustAcquire(t, c, newLease("k", "next", time.Second))
		})
	}
}

// Each method's Swap is delayed until a later call has given a definite answer. When the Swap
// arrives, it must have no effect.
func TestLateSwapChangesNothing(t *testing.T) {
	const ttl = 10 * time.Second
	a, b := newLease("k", "a", ttl), newLease("k", "b", time.Hour)
	release := func(l backend.Lease) func(context.Context, *client) error {
		return func(ctx context.Context, c *client) error { return c.Release(ctx, l) }
	}
	renew := func(ctx context.Context, c *client) error { return c.Renew(ctx, a) }
	take := func(ctx context.Context, c *client) error { _, err := c.Acquire(ctx, b); return err }
	transfer := func(ctx context.Context, c *client) error { _, err := c.Transfer(ctx, a, b); return err }
	park := func(ctx context.Context, c *client) error { return c.Park(ctx, a, time.Hour, backend.Holder{}) }
	for name, test := range map[string]struct {
		held       bool // owner a holds the key at the start
		late, then func(context.Context, *client) error
		want       error
	}{
		"Acquire, Release":  {held: false, late: take, then: release(b), want: nil},
		"Acquire, Renew":    {held: false, late: take, then: func(ctx context.Context, c *client) error { return c.Renew(ctx, b) }, want: backend.ErrLost},
		"Park, Renew":       {held: true, late: park, then: renew, want: backend.ErrLost},
		"Park, Park":        {held: true, late: park, then: park, want: backend.ErrLost},
		"Transfer, Release": {held: true, late: transfer, then: release(b), want: nil},
		"Transfer twice":    {held: true, late: transfer, then: transfer, want: backend.ErrLost},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCheckedClient(t, newFakeServer(fineClockResolution))
			if test.held {
				mustAcquire(t, c, a)
			}
			deliver := c.delayRequest("k", "swap")
			err := test.late(t.Context(), c)
			if !errors.Is(err, backend.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) || backend.Unsent(err) {
				t.Fatalf("a Swap without an answer: got %v, want ErrUnavailable that was sent and is no deadline", err)
			}
			time.Sleep(ttl)
			wantErrorIs(t, "the next call", test.then(t.Context(), newCheckedClient(t, c.server)), test.want)
			if !deliver() {
				t.Fatal("no Swap was delayed")
			}
			mustAcquire(t, newCheckedClient(t, c.server), newLease("k", "other", ttl))
		})
	}
}

// A store's client library sends each Swap twice, so the caller sees a conflict with its own write.
// Each call must still succeed.
func TestMethodsSucceedIfASwapArrivesTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClient(t, newFakeServer(fineClockResolution), true, nil), t.Context()
		var repeat bool
		c.setRoute(func(_ context.Context, r request) error {
			if r.apply(); r.op == "swap" && repeat {
				r.apply()
				repeat = false
			}
			return nil
		})
		repeat = true
		wantErrorIs(t, "Check", c.Check(ctx), nil)
		repeat = true
		held := mustAcquire(t, c, newLease("k", "a", time.Second))
		repeat = true
		next, err := c.Transfer(ctx, held, newLease("k", "b", time.Second))
		wantErrorIs(t, "Transfer", err, nil)
		repeat = true
		wantErrorIs(t, "Park", c.Park(ctx, next, time.Hour, backend.Holder{}), nil)
		time.Sleep(time.Minute)
		repeat = true
		_, err = c.Revoke(ctx, "k", next.Token)
		wantErrorIs(t, "Revoke", err, nil)
		held = mustAcquire(t, c, newLease("k", "c", time.Second))
		repeat = true
		wantErrorIs(t, "Release", c.Release(ctx, held), nil)
	})
}

func TestRepeatedAcquireWithASlowReplyKeepsTheLongerTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		held := mustAcquire(t, c, newLease("k", "a", 10*time.Second))
		c.intercept("k", "get", 0, func(_ context.Context, r request) error {
			r.apply()
			time.Sleep(3 * time.Second)
			return nil
		})
		mustAcquire(t, c, newLease("k", "a", time.Second))
		time.Sleep(time.Until(held.Start.Add(held.TTL)) - time.Microsecond)
		wantRefused(t, newCheckedClient(t, c.server), "k")
	})
}

func TestAcquireIsReportedAsUnsentIfItsReadFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		s.down = true
		c := newClient(t, s, true, &cas.Options{Name: "db1"})
		_, err := c.Acquire(t.Context(), newLease("k", "a", time.Second))
		if !backend.Unsent(err) || !errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), `"k" on db1`) {
			t.Errorf("got %v, want an unsent ErrUnavailable that names key and store", err)
		}
		s.withLock(func() { s.down = false })
		mustAcquire(t, c, newLease("k", "a", time.Second))
	})
}

func TestWaitersAreServedInOrder(t *testing.T) {
	for _, watch := range []bool{true, false} {
		runInBubble(t, fmt.Sprint("watch=", watch), func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			c := newCheckedClient(t, s)
			held := mustAcquire(t, c, newLease("k", "holder", time.Hour))
			var order []int // guarded by the distributed lock "k"
			var wg sync.WaitGroup
			for i := range 10 {
				wg.Go(func() {
					w := newClient(t, s, watch, nil)
					got, err := w.Wait(t.Context(), newLease("k", fmt.Sprint(i), time.Minute))
					order = append(order, i)
					if err := errors.Join(err, w.Release(t.Context(), got)); err != nil {
						t.Error(err)
					}
				})
				synctest.Wait()
			}
			time.Sleep(30*time.Second + 123*time.Millisecond)
			began := time.Now()
			wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
			wg.Wait()
			if len(order) != 10 || !slices.IsSorted(order) {
				t.Errorf("served in the order %v", order)
			}
			if took := time.Since(began); watch && took > 0 || took > 3*time.Second {
				t.Errorf("ten hand-overs took %v", took)
			}
		})
	}
}

func TestDeadWaitersBlockAcquireForOnlyOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		held := mustAcquire(t, c, newLease("k", "holder", time.Hour))
		for i := range 200 { // more waiters than fit into a queue
			addDeadWaiter(t, c, fmt.Sprint(i))
		}
		wantErrorIs(t, "Release", c.Release(t.Context(), held), nil)
		wantRefused(t, newCheckedClient(t, c.server), "k")
		// Wait for the turn to end, and then for the short time in which only a waiter may pass the
		// turn on.
		time.Sleep(2*time.Second + 41*time.Millisecond)
		mustAcquire(t, newCheckedClient(t, c.server), newLease("k", "cron", time.Second))
	})
}

func TestParkIsRememberedOnlyIfTheStoreClockIsImprecise(t *testing.T) {
	for tick, late := range map[time.Duration]bool{fineClockResolution: false, time.Second: true, 0: true} {
		runInBubble(t, tick.String(), func(t *testing.T) {
			c := newCheckedClient(t, newFakeServer(tick))
			var r repair.Request
			before := c.Tracked()
			wantErrorIs(t, "Park", c.Park(r.Context(t.Context()), mustAcquire(t, c, newLease("k", "a", time.Second)), time.Hour, backend.Holder{}), nil)
			if asked, kept := r.Release(), c.Tracked() > before; asked != late || kept != late {
				t.Errorf("the session was asked to remember it: %v, the backend does: %v; want %v", asked, kept, late)
			}
		})
	}
}

func TestDescriptionExpiresUnlessParked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, by := newCheckedClient(t, newFakeServer(fineClockResolution)), backend.Holder{Label: "report"}
		wantErrorIs(t, "Describe", c.Describe(t.Context(), mustAcquire(t, c, newLease("held", "a", time.Hour)), by), nil)
		wantErrorIs(t, "Park", c.Park(t.Context(), mustAcquire(t, c, newLease("parked", "a", time.Second)), time.Hour, by), nil)
		time.Sleep(backend.DescribedFor + time.Millisecond)
		all, err := newCheckedClient(t, c.server).List(t.Context(), "")
		wantErrorIs(t, "List", err, nil)
		if len(all) != 2 || all[0].Holder != nil || all[1].Holder == nil || !all[1].Parked {
			t.Errorf("got %+v, want a hold without a holder and a park with one", all)
		}
	})
}

func TestMemoryDoesNotGrowWithKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClient(t, newFakeServer(fineClockResolution), false, nil)
		for i := range 2500 {
			mustAcquire(t, c, newLease(fmt.Sprint(i), "abandoned", time.Second))
			time.Sleep(time.Second)
		}
		if n := c.Tracked(); n > 1024 {
			t.Errorf("the client remembers %d keys", n)
		}
	})
}

func TestBackendRefusesBadInputWithoutARequest(t *testing.T) {
	c := newClient(t, newFakeServer(fineClockResolution), false, nil)
	options := func(o cas.Options) error { _, err := cas.New(c.link, &o); return err }
	_, noStore := cas.New((*link)(nil), nil)
	for field, err := range map[string]error{
		"Store":   noStore,
		"Timeout": options(cas.Options{Timeout: -1}),
		"MaxPoll": options(cas.Options{MaxPoll: time.Millisecond}),
		"Poll":    options(cas.Options{Poll: time.Second}),
		"Retain":  options(cas.Options{Retain: time.Second}),
		"Holder":  c.Describe(t.Context(), newLease("k", "a", time.Second), backend.Holder{Label: strings.Repeat("x", 9000)}),
	} {
		if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != field {
			t.Errorf("got %v, want an invalid %s", err, field)
		}
	}
	_, err := c.List(t.Context(), "")
	wantErrorIs(t, "List without a Scanner", err, errors.ErrUnsupported)
	if c.requests != 0 {
		t.Errorf("%d requests were sent", c.requests)
	}
}

func TestTermWrittenWithoutTheStoresClockIsRespected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(0)
		mustAcquire(t, newCheckedClient(t, s), newLease("k", "holder", time.Minute))
		s.withLock(func() { s.clockResolution = fineClockResolution })
		wantRefused(t, newCheckedClient(t, s), "k")
	})
}

func TestTermStaysEndedIfTheClockGoesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		mustAcquire(t, c, newLease("k", "holder", time.Minute))
		for _, offset := range []time.Duration{time.Hour, 0} {
			c.server.withLock(func() { c.server.clockOffset = offset })
			if seen, err := c.Inspect(t.Context(), "k"); err != nil || seen.Held {
				t.Errorf("with the clock %v ahead: %+v, %v; want a free key", offset, seen, err)
			}
		}
	})
}

func TestGrantFailsAfterTheLargestToken(t *testing.T) {
	c, want := newCheckedClient(t, newFakeServer(fineClockResolution)), newLease("k", "a", time.Minute)
	want.Token = backend.MaxToken
	wantErrorIs(t, "Release", c.Release(t.Context(), mustAcquire(t, c, want)), nil)
	for _, verb := range []func(context.Context, backend.Lease) (backend.Lease, error){c.Acquire, c.Wait} {
		_, err := verb(t.Context(), newLease("k", "b", time.Minute))
		if _, invalid := errors.AsType[*backend.InvalidError](err); !invalid {
			t.Errorf("got %v, want an InvalidError", err)
		}
	}
}

func TestRevokeThatLosesARaceFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		holder := newCheckedClient(t, c.server)
		held := mustAcquire(t, holder, newLease("k", "holder", time.Minute))
		c.intercept("k", "swap", 0, func(ctx context.Context, r request) error {
			wantErrorIs(t, "Release", holder.Release(ctx, held), nil)
			r.apply()
			return nil
		})
		_, err := c.Revoke(t.Context(), "k", held.Token)
		wantErrorIs(t, "Revoke", err, backend.ErrLost)
	})
}
