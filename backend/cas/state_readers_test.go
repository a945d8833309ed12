package cas_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

func newReaderLease(owner string, ttl time.Duration) backend.Lease {
	l := newLease("k", owner, ttl)
	l.Reader = true
	return l
}

func mustAcquireShared(t *testing.T, c *client, owner string, ttl time.Duration) backend.Lease {
	t.Helper()
	got := mustAcquire(t, c, newReaderLease(owner, ttl))
	if !got.Shared {
		t.Fatalf("the lease of %s is not shared", owner)
	}
	return got
}

func wantReaderRefused(t *testing.T, c *client) {
	t.Helper()
	_, err := c.Acquire(t.Context(), newReaderLease("refused", time.Minute))
	wantErrorIs(t, "Acquire of a reader", err, backend.ErrHeld)
}

func wantReaders(t *testing.T, c *client, want int) backend.Inspection {
	t.Helper()
	seen, err := c.Inspect(t.Context(), "k")
	if err != nil || seen.Readers != want || seen.Held != (want > 0) || seen.Holder != nil {
		t.Fatalf("Inspect: %+v, %v; want %d readers", seen, err, want)
	}
	return seen
}

func forEachClock(t *testing.T, f func(*testing.T, *fakeServer)) {
	for _, tick := range []time.Duration{fineClockResolution, time.Second, 0} {
		runInBubble(t, fmt.Sprint("tick=", tick), func(t *testing.T) { f(t, newFakeServer(tick)) })
	}
}

func TestEachReaderHasItsOwnTerm(t *testing.T) {
	forEachClock(t, func(t *testing.T, s *fakeServer) {
		c, writer := newCheckedClient(t, s), newCheckedClient(t, s)
		dead, live := mustAcquireShared(t, newCheckedClient(t, s), "dead", 10*time.Second), mustAcquireShared(t, c, "live", 3*time.Second)
		for range 12 {
			wantRefused(t, writer, "k")
			wantErrorIs(t, "Renew", c.Renew(t.Context(), live), nil)
			time.Sleep(time.Second)
		}
		wantReaders(t, c, 1)
		wantErrorIs(t, "Renew of the dead reader", c.Renew(t.Context(), dead), backend.ErrLost)

		// One reader's short TTL must not shorten another reader's long TTL. Once the reader with
		// the long TTL has released, that TTL must no longer delay the writer.
		long := mustAcquireShared(t, c, "long", time.Hour)
		wantErrorIs(t, "Renew", c.Renew(t.Context(), live), nil)
		if term, err := cas.TermOf([]byte(s.data("k"))); err != nil || term.Length < time.Hour {
			t.Errorf("other protocols see the term %+v (%v), want an hour", term, err)
		}
		wantErrorIs(t, "Release", c.Release(t.Context(), long), nil)
		wantRefused(t, writer, "k")
		time.Sleep(3*time.Second - ms)
		wantRefused(t, writer, "k")
		time.Sleep(2 * ms)
		if got := mustAcquire(t, writer, newLease("k", "writer", time.Second)); got.Token <= live.Token {
			t.Errorf("the writer has the token %d after the readers' %d", got.Token, live.Token)
		}
		if data := s.data("k"); strings.Contains(data, "holder") {
			t.Errorf("the readers have left something behind: %s", data)
		}
	})
}

func TestReadersSendTheExpectedNumberOfRequests(t *testing.T) {
	runInBubble(t, "", func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		cycle := func() {
			wantErrorIs(t, "Release", c.Release(t.Context(), mustAcquireShared(t, c, "a", time.Minute)), nil)
		}
		free := c.countRequests(cycle)
		mustAcquireShared(t, c, "b", time.Minute)
		if shared := c.countRequests(cycle); free != 3 || shared != 6 {
			t.Errorf("a cycle takes %d requests on a free key and %d beside a reader, want 3 and 6", free, shared)
		}
	})
}

func TestDelayedWriteDoesNotRestoreAReader(t *testing.T) {
	join := func(ctx context.Context, c *client, l backend.Lease) error { _, err := c.Acquire(ctx, l); return err }
	renew := func(ctx context.Context, c *client, l backend.Lease) error { return c.Renew(ctx, l) }
	release := func(ctx context.Context, c *client, l backend.Lease) error { return c.Release(ctx, l) }
	for name, test := range map[string]struct {
		alreadyReads bool
		late, then   func(context.Context, *client, backend.Lease) error
		want         error
	}{
		"Acquire, Release": {alreadyReads: false, late: join, then: release, want: nil},
		"Acquire, refusal": {alreadyReads: false, late: join, then: join, want: backend.ErrHeld},
		"Renew, Renew":     {alreadyReads: true, late: renew, then: renew, want: backend.ErrLost},
		"Renew, Release":   {alreadyReads: true, late: renew, then: release, want: nil},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			c, l := newCheckedClient(t, s), newReaderLease("late", time.Second)
			mustAcquireShared(t, c, "other", time.Hour)
			if test.alreadyReads {
				mustAcquireShared(t, c, l.Owner, l.TTL)
			}
			// Delay the reader's write. Then add a writer that joins the queue, but fails to write
			// the lock's record.
			l.TTL = time.Hour
			deliver := c.delayRequest("k", "swap")
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			wantErrorIs(t, "the delayed call", test.late(ctx, c, l), context.DeadlineExceeded)
			far := newCheckedClient(t, s)
			far.delayRequest("k", "swap")
			addDeadWaiter(t, far, "writer")

			wantErrorIs(t, "the next call", test.then(t.Context(), c, l), test.want)
			if !deliver() {
				t.Fatal("no write was delayed")
			}
			wantReaders(t, newCheckedClient(t, s), 1)
		})
	}
}

func TestGroupAdmitsReadersUpToItsCapacity(t *testing.T) {
	runInBubble(t, "48, and the next one waits", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c := newCheckedClient(t, s)
		first := mustAcquireShared(t, c, "first", time.Hour)
		for i := range 47 {
			mustAcquireShared(t, c, fmt.Sprint(i), time.Hour)
		}
		wantReaderRefused(t, c)
		slow := newCheckedClient(t, s)
		slow.setRoute(routeWithLatency(10 * ms))
		w := startWaitFor(t.Context(), slow, newReaderLease("waiter", time.Hour))
		time.Sleep(time.Second)
		wantErrorIs(t, "Release", c.Release(t.Context(), first), nil)
		wantReaderRefused(t, c)
		wantServed(t, w, 100*ms)

		seen := wantReaders(t, c, 48)
		_, err := c.Revoke(t.Context(), "k", seen.Token)
		wantErrorIs(t, "Revoke", err, nil)
		for _, owner := range []string{"0", "waiter"} {
			wantErrorIs(t, "Renew", c.Renew(t.Context(), newReaderLease(owner, time.Hour)), backend.ErrLost)
		}
		wantRefused(t, c, "k")
	})
	runInBubble(t, "slow writes make it smaller, and one stall does not", func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		c.setRoute(routeWithLatency(ms))
		for i := range 10 {
			mustAcquireShared(t, c, fmt.Sprint(i), time.Hour)
		}
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" {
				time.Sleep(time.Second)
			}
			r.apply()
			return nil
		})
		mustAcquireShared(t, c, "stalls", time.Minute)
		mustAcquireShared(t, c, "stalls too", time.Minute)
		wantReaderRefused(t, c)
		time.Sleep(31 * time.Second)
		wantReaderRefused(t, c) // the store is still slow

		c.setRoute(routeWithLatency(ms))
		time.Sleep(31 * time.Second)
		mustAcquireShared(t, c, "after the store has recovered", time.Minute)
	})
}

// A renewal that keeps conflicting has time for only a few more retries, and reading the barrier
// record takes half as long as a retry. So the renewal must not read the barrier before each retry.
func TestStuckRenewalSeldomReadsTheBarrier(t *testing.T) {
	runInBubble(t, "", func(t *testing.T) {
		const races = 20
		s := newFakeServer(fineClockResolution)
		far, near := newCheckedClient(t, s), newCheckedClient(t, s)
		stuck, rival := mustAcquireShared(t, far, "stuck", time.Hour), mustAcquireShared(t, near, "rival", time.Hour)
		var lost, visits int
		far.setRoute(func(ctx context.Context, r request) error {
			switch {
			case r.key == "k" && r.op == "swap" && lost < races:
				lost++
				wantErrorIs(t, "the rival's Renew", near.Renew(ctx, rival), nil)
			case strings.HasPrefix(r.key, "distmutex-gate/") && r.op == "get":
				visits++
			}
			return routeWithLatency(100*ms)(ctx, r)
		})
		wantErrorIs(t, "Renew", far.Renew(t.Context(), stuck), nil)
		if visits < 2 || visits > races/3 {
			t.Errorf("it has read the barrier %d times in %d races, want 2 to %d", visits, lost, races/3)
		}
	})
}

func TestBarrierIsClosedAgainAfterAFailedWrite(t *testing.T) {
	runInBubble(t, "", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		far, near := newCheckedClient(t, s), newCheckedClient(t, s)
		stuck, rival := mustAcquireShared(t, far, "stuck", time.Hour), mustAcquireShared(t, near, "rival", time.Hour)
		var barrierWrites, lostBetween int
		far.setRoute(func(ctx context.Context, r request) error {
			switch {
			case r.op != "swap" || barrierWrites == 2:
			case r.key == "k":
				lostBetween += barrierWrites
				wantErrorIs(t, "the rival's Renew", near.Renew(ctx, rival), nil)
			default:
				barrierWrites++
				return errReset
			}
			return routeWithLatency(100*ms)(ctx, r)
		})
		wantErrorIs(t, "Renew", far.Renew(t.Context(), stuck), nil)
		if lostBetween != 1 {
			t.Errorf("it has written the barrier again after %d races, want 1", lostBetween)
		}
	})
}

func TestSlowStoreAdmitsFewerReaders(t *testing.T) {
	effort.Full(t, "what many keys or clients cost")
	for name, store := range map[string]struct{ roundTrip, commit time.Duration }{
		"far":         {roundTrip: 100 * ms, commit: 0},
		"slow writes": {roundTrip: 20 * ms, commit: 80 * ms},
	} {
		runWithAndWithoutWatch(t, name, func(t *testing.T, c *crowd) {
			c.writeDelay = store.commit
			clients := make([]*client, 48)
			for i := range clients {
				clients[i] = c.newClient(store.roundTrip)
				// Check again, since the self-test in crowd.newClient ran without delays.
				wantErrorIs(t, "Check", clients[i].Check(c.ctx), nil)
			}
			for _, cl := range clients {
				m := c.newSession(cl).RWMutex("k")
				c.running.Go(func() {
					h, err := m.RHold(c.ctx)
					if err != nil {
						return
					}
					defer h.Unlock(c.ctx)
					c.holds.Add(1)
					select {
					case <-h.Lost():
						t.Error("a reader has lost its lease:", h.Err())
					case <-c.ctx.Done():
					}
				})
			}
			time.Sleep(time.Minute)
			if n := c.holds.Load(); n < 12 || n > 15 {
				t.Errorf("%d read, want 12 to 15", n)
			}
		})
	}
}

func TestReadersAndWritersTakeTurns(t *testing.T) {
	runWithHeldKey(t, "those before the next writer enter together", func(s heldKeyFixture) {
		reader := func(owner string) <-chan waitResult {
			return startWaitFor(s.Context(), s.newClient(), newReaderLease(owner, time.Hour))
		}
		run := []<-chan waitResult{reader("a"), reader("b"), reader("c")}
		writer, last := s.startWaiter("writer"), reader("last")
		s.releaseHolder()
		var held []backend.Lease
		for _, w := range run {
			held = append(held, wantServed(s.T, w, 10*ms))
		}
		wantReaderRefused(s.T, s.newClient())
		time.Sleep(time.Minute)
		wantReaders(s.T, s.newClient(), 3)
		for _, l := range held {
			s.mustRelease(l)
		}
		s.mustRelease(wantServed(s.T, writer, 10*ms))
		wantServed(s.T, last, 10*ms)
	})
	runWithHeldKey(t, "a reader that has left delays nobody", func(s heldKeyFixture) {
		first := startWaitFor(s.Context(), s.newClient(), newReaderLease("first", time.Hour))
		second := startWaitFor(s.Context(), s.newClient(), newReaderLease("second", time.Hour))
		ctx, giveUp := context.WithCancel(s.Context())
		gone := startWaitFor(ctx, s.newClient(), newReaderLease("gone", time.Hour))
		last := startWaitFor(s.Context(), s.newClient(), newReaderLease("last", time.Hour))
		giveUp()
		<-gone
		s.mustRelease(newReaderLease("gone", time.Hour))
		time.Sleep(100 * ms)
		s.releaseHolder()
		for _, w := range []<-chan waitResult{first, second, last} {
			wantServed(s.T, w, 10*ms)
		}
	})
	runWithHeldKey(t, "a quick reader does not cost a slow one its place", func(s heldKeyFixture) {
		c := s.newClient()
		first := startWaitFor(s.Context(), s.newClient(), newReaderLease("first", time.Hour))
		slow := startWaitFor(s.Context(), c, newReaderLease("slow", time.Hour))
		quick := startWaitFor(s.Context(), newClient(s.T, s.fakeServer, false, nil), newReaderLease("quick", time.Hour))
		s.startWaiter("writer")
		c.setRoute(routeWithLatency(100 * ms))
		s.releaseHolder()
		for _, w := range []<-chan waitResult{first, slow, quick} {
			wantServed(s.T, w, time.Second)
		}
	})
	runWithHeldKey(t, "a dead reader delays the next by a turn", func(s heldKeyFixture) {
		first := startWaitFor(s.Context(), s.newClient(), newReaderLease("first", time.Hour))
		ctx, kill := context.WithCancel(s.Context())
		dead := startWaitFor(ctx, s.newClient(), newReaderLease("dead", time.Hour))
		kill()
		<-dead
		next := startWaitFor(s.Context(), s.newClient(), newReaderLease("next", time.Hour))
		s.releaseHolder()
		wantServed(s.T, first, 10*ms)
		wantServed(s.T, next, 4*time.Second)
	})
	runInBubble(t, "a writer that gives up stops nobody", func(t *testing.T) {
		c := newCheckedClient(t, newFakeServer(fineClockResolution))
		mustAcquireShared(t, c, "a", time.Hour)
		addDeadWaiter(t, c, "writer")
		wantReaderRefused(t, c)
		wantErrorIs(t, "Release", c.Release(t.Context(), newLease("k", "writer", time.Minute)), nil)
		mustAcquireShared(t, c, "b", time.Hour)
	})
	runInBubble(t, "without a queue, the stub stops readers", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		reader, writer := newCheckedClient(t, s), newCheckedClient(t, s)
		for _, c := range []*client{reader, writer} {
			c.setRoute(func(_ context.Context, r request) error {
				if r.key != "k" {
					return errReset
				}
				r.apply()
				return nil
			})
		}
		a, b := mustAcquireShared(t, reader, "a", time.Hour), mustAcquireShared(t, reader, "b", time.Hour)
		w := startWait(t.Context(), writer, "writer")
		time.Sleep(time.Second)
		wantReaderRefused(t, reader)
		wantErrorIs(t, "Release", reader.Release(t.Context(), a), nil)
		wantErrorIs(t, "Release", reader.Release(t.Context(), b), nil)
		wantServed(t, w, time.Second)
	})
}

// Nearby readers change the record many times within each round trip of a distant process. That
// process must still get the lock, both as a reader and as a writer.
func TestFarProcessIsServedBesideBusyReaders(t *testing.T) {
	runWithAndWithoutWatch(t, "", func(t *testing.T, c *crowd) {
		var rw sync.RWMutex // rw is never contended if the lock works
		for range 3 {
			m := c.newSession(c.newClient(10 * ms)).RWMutex("k")
			c.running.Go(func() {
				for c.ctx.Err() == nil {
					_ = m.RDo(c.ctx, func(context.Context) error {
						if !rw.TryRLock() {
							t.Error("a reader has entered beside the writer")
							return nil
						}
						defer rw.RUnlock()
						c.holds.Add(1)
						time.Sleep(100 * ms)
						return nil
					})
				}
			})
		}
		time.Sleep(time.Second)
		far := c.newSession(c.newClient(200 * ms)).RWMutex("k")
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		wantErrorIs(t, "the far reader", far.RDo(ctx, func(ctx context.Context) error {
			if holds, _ := c.countDuring(25 * time.Second); holds < 50 {
				t.Errorf("the near readers had only %d holds meanwhile", holds)
			}
			return context.Cause(ctx)
		}), nil)
		wantErrorIs(t, "the far writer", far.Do(ctx, func(context.Context) error {
			if !rw.TryLock() {
				t.Error("the writer has entered beside a reader")
				return nil
			}
			defer rw.Unlock()
			time.Sleep(time.Second)
			return nil
		}), nil)
	})
}

// The record can be written only about 200 times a second, so each of these 32 readers waits about
// a third of a second.
func TestReadersThatSaturateTheRecordMakeProgress(t *testing.T) {
	effort.Long(t, "32 busy readers")
	runWithAndWithoutWatch(t, "", func(t *testing.T, c *crowd) {
		c.writeDelay = 3 * ms
		var late atomic.Int64
		for range 32 {
			m := c.newSession(c.newClient(ms)).RWMutex("k")
			c.running.Go(func() {
				for c.ctx.Err() == nil {
					began := time.Now()
					_ = m.RDo(c.ctx, func(context.Context) error {
						c.holds.Add(1)
						if time.Since(began) > time.Second {
							late.Add(1)
						}
						time.Sleep(20 * ms)
						return nil
					})
				}
			})
		}
		holds, requests := c.countDuring(5 * time.Second)
		if holds < 400 || late.Load() > holds/50 || requests > 60*holds {
			t.Errorf("%d holds took %d requests, and %d waited for over a second", holds, requests, late.Load())
		}
	})
}

func TestUnreadableReaderGroupCountsAsHeld(t *testing.T) {
	for name, edit := range map[string][2]string{"later version": {"readers1.", "readers2."}, "damaged list": {`"label":"`, `"label":"? `}} {
		runInBubble(t, name, func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			mustAcquireShared(t, newCheckedClient(t, s), "a", time.Minute)
			data := strings.Replace(s.data("k"), edit[0], edit[1], 1)
			s.withLock(func() { s.put("k", []byte(data)) })
			c := newCheckedClient(t, s)
			wantReaderRefused(t, c)
			wantRefused(t, c, "k")
			time.Sleep(time.Minute + ms)
			mustAcquireShared(t, c, "b", time.Minute)
		})
	}
}
