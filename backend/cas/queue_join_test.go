package cas_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/mutex"
)

// forceReaderConflicts makes c's writes of the lock fail with a conflict for the duration d, by
// having another reader renew just before each write.
func forceReaderConflicts(t *testing.T, s *fakeServer, c *client, d time.Duration) {
	busy := newCheckedClient(t, s)
	other := mustAcquireShared(t, busy, "busy", time.Hour)
	until := time.Now().Add(d)
	c.setRoute(func(ctx context.Context, r request) error {
		if r.op == "swap" && r.key == "k" && time.Now().Before(until) {
			time.Sleep(10 * ms)
			_ = busy.Renew(ctx, other)
		}
		r.apply()
		return nil
	})
}

// keepBarrierClosed makes a reader's renewal keep conflicting, so that the renewal closes the
// barrier and new readers have to pause. The barrier stays closed for about d after
// keepBarrierClosed returns.
func keepBarrierClosed(t *testing.T, s *fakeServer, _ *client, d time.Duration) {
	stuck := newCheckedClient(t, s)
	held := mustAcquireShared(t, stuck, "stuck", time.Hour)
	forceReaderConflicts(t, s, stuck, 300*ms+d)
	renewed := make(chan error, 1)
	go func() { renewed <- stuck.Renew(context.Background(), held) }()
	t.Cleanup(func() { wantErrorIs(t, "Renew", <-renewed, nil) })
	time.Sleep(300 * ms)
	if s.data(cas.BarrierKey("k")) == "" {
		t.Error("the renewal has not closed the barrier")
	}
}

// waysToDelayAReader lists the ways in which other readers can delay a new reader for a given time.
var waysToDelayAReader = map[string]func(*testing.T, *fakeServer, *client, time.Duration){"races": forceReaderConflicts, "barrier": keepBarrierClosed}

func TestAcquireCompetesWithOtherReadersForALimitedTime(t *testing.T) {
	for name, holdUp := range waysToDelayAReader {
		for _, test := range []struct {
			ttl, heldUp, within time.Duration
			want                error
		}{
			{time.Hour, 3 * time.Second, 3500 * ms, nil},
			{time.Hour, 6 * time.Second, 5100 * ms, backend.ErrHeld},
			{200 * ms, 250 * ms, 120 * ms, backend.ErrHeld},
		} {
			runInBubble(t, fmt.Sprint(name, " for ", test.heldUp, ",ttl=", test.ttl), func(t *testing.T) {
				s := newFakeServer(fineClockResolution)
				c := newCheckedClient(t, s)
				holdUp(t, s, c, test.heldUp)
				ctx, cancel := context.WithTimeout(t.Context(), test.within)
				defer cancel()
				_, err := c.Acquire(ctx, newReaderLease("late", test.ttl))
				wantErrorIs(t, "Acquire", err, test.want)
			})
		}
	}
}

func TestReaderDelayedForUnderASecondTakesNoQueueEntry(t *testing.T) {
	for name, holdUp := range waysToDelayAReader {
		runInBubble(t, name, func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			c := newCheckedClient(t, s)
			holdUp(t, s, c, 1900*ms)
			time.Sleep(time.Second)
			got := wantServed(t, startWaitFor(t.Context(), c, newReaderLease("late", time.Second)), 1500*ms)
			if left := time.Until(got.Until()); left < 900*ms {
				t.Errorf("only %v of the term are left", left)
			}
			if queue := s.data(cas.QueueKey("k")); queue != "" {
				t.Errorf("it has taken a queue entry: %s", queue)
			}
		})
	}
}

func TestReaderThatHasPassedTheBarrierGetsAQueueEntry(t *testing.T) {
	runInBubble(t, "although it stays closed", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c := newCheckedClient(t, s)
		keepBarrierClosed(t, s, c, 3*time.Second)
		forceReaderConflicts(t, s, c, 3*time.Second)
		w := startWaitFor(t.Context(), c, newReaderLease("late", time.Hour))
		time.Sleep(1500 * ms)
		if s.data(cas.QueueKey("k")) == "" {
			t.Error("it has no queue entry")
		}
		wantServed(t, w, 2*time.Second)
	})
}

// The barrier pauses only readers that join other readers. The nearby reader always finds the key
// free, so the barrier never stops it. The distant reader must still get the key.
func TestFarReaderIsNotStarvedByOneBusyReader(t *testing.T) {
	runWithAndWithoutWatch(t, "", func(t *testing.T, c *crowd) {
		work := func(context.Context) error {
			time.Sleep(20 * ms)
			return nil
		}
		near := c.newSession(c.newClient(ms)).RWMutex("k")
		c.running.Go(func() {
			for c.ctx.Err() == nil {
				_ = near.RDo(c.ctx, work)
			}
		})
		far := c.newSession(c.newClient(100 * ms)).RWMutex("k")
		for _, deadline := range []time.Duration{10 * time.Second, 500 * ms} {
			err := context.DeadlineExceeded
			for began := time.Now(); err != nil && time.Since(began) < 10*time.Second; {
				ctx, cancel := context.WithTimeout(c.ctx, deadline)
				err = far.RDo(ctx, work)
				cancel()
			}
			wantErrorIs(t, fmt.Sprint("the far reader with deadlines of ", deadline), err, nil)
			time.Sleep(5 * time.Second)
		}
	})
}

func TestRLockDoesNotMistakeContentionForAnOutage(t *testing.T) {
	for name, holdUp := range waysToDelayAReader {
		runInBubble(t, name, func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			c := newCheckedClient(t, s)
			holdUp(t, s, c, 3*time.Second)
			session, err := mutex.NewSession(c.Backend, &mutex.Options{Patience: time.Second})
			wantErrorIs(t, "NewSession", err, nil)
			wantErrorIs(t, "RDo", session.RWMutex("k").RDo(t.Context(), func(context.Context) error { return nil }), nil)
			wantErrorIs(t, "Close", session.Close(t.Context()), nil)
		})
	}
}

func TestReaderStarvedByRenewalsDoesNotBlockOtherReaders(t *testing.T) {
	runInBubble(t, "", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		far := newCheckedClient(t, s)
		forceReaderConflicts(t, s, far, time.Hour)
		ctx, giveUp := context.WithCancel(t.Context())
		gone := startWaitFor(ctx, far, newReaderLease("far", time.Hour))
		defer func() {
			giveUp()
			<-gone
		}()
		time.Sleep(time.Second)
		wantServed(t, startWaitFor(t.Context(), newCheckedClient(t, s), newReaderLease("near", time.Hour)), 5*time.Second)
	})
}

func TestReaderThatLostItsFirstRacePollsOften(t *testing.T) {
	runInBubble(t, "for the last place in the group", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		others, c := newCheckedClient(t, s), newClient(t, s, false, nil)
		wantErrorIs(t, "Check", c.Check(t.Context()), nil)
		for i := range 47 {
			mustAcquireShared(t, others, fmt.Sprint(i), time.Hour)
		}
		c.setRoute(routeWithLatency(2 * ms))
		w := startWaitFor(t.Context(), c, newReaderLease("loser", time.Hour))
		time.Sleep(2 * ms) // by now the waiter has read the lock
		winner := mustAcquireShared(t, others, "winner", time.Hour)
		time.Sleep(100 * ms)
		wantErrorIs(t, "Release", others.Release(t.Context(), winner), nil)
		wantServed(t, w, 50*ms)
	})
}

func TestReadersThatPollEnterAtASteadyPace(t *testing.T) {
	runWithHeldKey(t, "although their group grows old", func(s heldKeyFixture) {
		var last <-chan waitResult
		for i := range 40 {
			c := newClient(s.T, s.fakeServer, false, nil)
			wantErrorIs(s.T, "Check", c.Check(s.Context()), nil)
			last = startWaitFor(s.Context(), c, newReaderLease(fmt.Sprint(i), time.Hour))
		}
		s.releaseHolder()
		wantServed(s.T, last, 500*ms)
	})
}
