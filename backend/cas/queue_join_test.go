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

// loseRaces makes each write of the lock by c fail for the given time, since another reader renews first.
func loseRaces(t *testing.T, s *server, c *client, d time.Duration) {
	busy := checked(t, s)
	other := read(t, busy, "busy", time.Hour)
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

// keepBarrierClosed has a reader's renewal lose its races, until about d after it returns.
func keepBarrierClosed(t *testing.T, s *server, _ *client, d time.Duration) {
	stuck := checked(t, s)
	held := read(t, stuck, "stuck", time.Hour)
	loseRaces(t, s, stuck, 300*ms+d)
	renewed := make(chan error, 1)
	go func() { renewed <- stuck.Renew(context.Background(), held) }()
	t.Cleanup(func() { is(t, "Renew", <-renewed, nil) })
	time.Sleep(300 * ms)
	if s.data(cas.BarrierKey("k")) == "" {
		t.Error("the renewal has not closed the barrier")
	}
}

// obstacles are the ways in which other readers hold up the client of a new one, for a time.
var obstacles = map[string]func(*testing.T, *server, *client, time.Duration){"races": loseRaces, "barrier": keepBarrierClosed}

func TestAcquireCompetesWithOtherReadersForALimitedTime(t *testing.T) {
	for name, holdUp := range obstacles {
		for _, test := range []struct {
			ttl, heldUp, within time.Duration
			want                error
		}{
			{time.Hour, 3 * time.Second, 3500 * ms, nil},
			{time.Hour, 6 * time.Second, 5100 * ms, backend.ErrHeld},
			{200 * ms, 250 * ms, 120 * ms, backend.ErrHeld},
		} {
			bubble(t, fmt.Sprint(name, " for ", test.heldUp, ",ttl=", test.ttl), func(t *testing.T) {
				s := newServer(exact)
				c := checked(t, s)
				holdUp(t, s, c, test.heldUp)
				ctx, cancel := context.WithTimeout(t.Context(), test.within)
				defer cancel()
				_, err := c.Acquire(ctx, reading("late", test.ttl))
				is(t, "Acquire", err, test.want)
			})
		}
	}
}

func TestOtherReadersPutNoWaiterInTheQueueWithinASecond(t *testing.T) {
	for name, holdUp := range obstacles {
		bubble(t, name, func(t *testing.T) {
			s := newServer(exact)
			c := checked(t, s)
			holdUp(t, s, c, 1900*ms)
			time.Sleep(time.Second)
			got := served(t, waitFor(t.Context(), c, reading("late", time.Second)), 1500*ms)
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
	bubble(t, "although it stays closed", func(t *testing.T) {
		s := newServer(exact)
		c := checked(t, s)
		keepBarrierClosed(t, s, c, 3*time.Second)
		loseRaces(t, s, c, 3*time.Second)
		w := waitFor(t.Context(), c, reading("late", time.Hour))
		time.Sleep(1500 * ms)
		if s.data(cas.QueueKey("k")) == "" {
			t.Error("it has no queue entry")
		}
		served(t, w, 2*time.Second)
	})
}

// The near reader always finds the key free, so the barrier does not stop it.
func TestFarReaderGetsInBesideOneBusyReader(t *testing.T) {
	eachCrowd(t, "", func(t *testing.T, c *crowd) {
		work := func(context.Context) error {
			time.Sleep(20 * ms)
			return nil
		}
		near := c.session(c.client(ms)).RWMutex("k")
		c.running.Go(func() {
			for c.ctx.Err() == nil {
				_ = near.RDo(c.ctx, work)
			}
		})
		far := c.session(c.client(100 * ms)).RWMutex("k")
		for _, deadline := range []time.Duration{10 * time.Second, 500 * ms} {
			err := context.DeadlineExceeded
			for began := time.Now(); err != nil && time.Since(began) < 10*time.Second; {
				ctx, cancel := context.WithTimeout(c.ctx, deadline)
				err = far.RDo(ctx, work)
				cancel()
			}
			is(t, fmt.Sprint("the far reader with deadlines of ", deadline), err, nil)
			time.Sleep(5 * time.Second)
		}
	})
}

func TestRLockDoesNotTakeOtherReadersForAnOutage(t *testing.T) {
	for name, holdUp := range obstacles {
		bubble(t, name, func(t *testing.T) {
			s := newServer(exact)
			c := checked(t, s)
			holdUp(t, s, c, 3*time.Second)
			session, err := mutex.NewSession(c.Backend, &mutex.Options{Patience: time.Second})
			is(t, "NewSession", err, nil)
			is(t, "RDo", session.RWMutex("k").RDo(t.Context(), func(context.Context) error { return nil }), nil)
			is(t, "Close", session.Close(t.Context()), nil)
		})
	}
}

func TestReaderThatLosesToRenewalsKeepsNobodyOut(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		s := newServer(exact)
		far := checked(t, s)
		loseRaces(t, s, far, time.Hour)
		ctx, giveUp := context.WithCancel(t.Context())
		gone := waitFor(ctx, far, reading("far", time.Hour))
		defer func() {
			giveUp()
			<-gone
		}()
		time.Sleep(time.Second)
		served(t, waitFor(t.Context(), checked(t, s), reading("near", time.Hour)), 5*time.Second)
	})
}

func TestReaderThatLostItsFirstRacePollsOften(t *testing.T) {
	bubble(t, "for the last place in the group", func(t *testing.T) {
		s := newServer(exact)
		others, c := checked(t, s), connect(t, s, false, nil)
		is(t, "Check", c.Check(t.Context()), nil)
		for i := range 47 {
			read(t, others, fmt.Sprint(i), time.Hour)
		}
		c.setRoute(distant(2 * ms))
		w := waitFor(t.Context(), c, reading("loser", time.Hour))
		time.Sleep(2 * ms) // it has read the lock
		winner := read(t, others, "winner", time.Hour)
		time.Sleep(100 * ms)
		is(t, "Release", others.Release(t.Context(), winner), nil)
		served(t, w, 50*ms)
	})
}

func TestReadersThatPollEnterAtASteadyPace(t *testing.T) {
	inScene(t, "although their group grows old", func(s scene) {
		var last <-chan outcome
		for i := range 40 {
			c := connect(s.T, s.server, false, nil)
			is(s.T, "Check", c.Check(s.Context()), nil)
			last = waitFor(s.Context(), c, reading(fmt.Sprint(i), time.Hour))
		}
		s.release()
		served(s.T, last, 500*ms)
	})
}
