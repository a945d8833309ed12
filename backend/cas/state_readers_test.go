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

func reading(owner string, ttl time.Duration) backend.Lease {
	l := lease("k", owner, ttl)
	l.Reader = true
	return l
}

func read(t *testing.T, c *client, owner string, ttl time.Duration) backend.Lease {
	t.Helper()
	got := acquire(t, c, reading(owner, ttl))
	if !got.Shared {
		t.Fatalf("the lease of %s is not shared", owner)
	}
	return got
}

func readerRefused(t *testing.T, c *client) {
	t.Helper()
	_, err := c.Acquire(t.Context(), reading("refused", time.Minute))
	is(t, "Acquire of a reader", err, backend.ErrHeld)
}

func hasReaders(t *testing.T, c *client, want int) backend.Inspection {
	t.Helper()
	seen, err := c.Inspect(t.Context(), "k")
	if err != nil || seen.Readers != want || seen.Held != (want > 0) || seen.Holder != nil {
		t.Fatalf("Inspect: %+v, %v; want %d readers", seen, err, want)
	}
	return seen
}

func eachClock(t *testing.T, f func(*testing.T, *server)) {
	for _, tick := range []time.Duration{exact, time.Second, 0} {
		bubble(t, fmt.Sprint("tick=", tick), func(t *testing.T) { f(t, newServer(tick)) })
	}
}

func TestEachReaderHasItsOwnTerm(t *testing.T) {
	eachClock(t, func(t *testing.T, s *server) {
		c, writer := checked(t, s), checked(t, s)
		dead, live := read(t, checked(t, s), "dead", 10*time.Second), read(t, c, "live", 3*time.Second)
		for range 12 {
			refused(t, writer, "k")
			is(t, "Renew", c.Renew(t.Context(), live), nil)
			time.Sleep(time.Second)
		}
		hasReaders(t, c, 1)
		is(t, "Renew of the dead reader", c.Renew(t.Context(), dead), backend.ErrLost)

		// A short term does not cut a long one, and a long one that has left keeps nobody waiting.
		long := read(t, c, "long", time.Hour)
		is(t, "Renew", c.Renew(t.Context(), live), nil)
		if term, err := cas.TermOf([]byte(s.data("k"))); err != nil || term.Length < time.Hour {
			t.Errorf("other protocols see the term %+v (%v), want an hour", term, err)
		}
		is(t, "Release", c.Release(t.Context(), long), nil)
		refused(t, writer, "k")
		time.Sleep(3*time.Second - ms)
		refused(t, writer, "k")
		time.Sleep(2 * ms)
		if got := acquire(t, writer, lease("k", "writer", time.Second)); got.Token <= live.Token {
			t.Errorf("the writer has the token %d after the readers' %d", got.Token, live.Token)
		}
		if data := s.data("k"); strings.Contains(data, "holder") {
			t.Errorf("the readers have left something behind: %s", data)
		}
	})
}

func TestRequestsOfReaders(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		c := checked(t, newServer(exact))
		cycle := func() { is(t, "Release", c.Release(t.Context(), read(t, c, "a", time.Minute)), nil) }
		free := c.count(cycle)
		read(t, c, "b", time.Minute)
		if shared := c.count(cycle); free != 3 || shared != 6 {
			t.Errorf("a cycle takes %d requests on a free key and %d beside a reader, want 3 and 6", free, shared)
		}
	})
}

func TestLateWriteBringsNoReaderBack(t *testing.T) {
	join := func(ctx context.Context, c *client, l backend.Lease) error { _, err := c.Acquire(ctx, l); return err }
	renew := func(ctx context.Context, c *client, l backend.Lease) error { return c.Renew(ctx, l) }
	release := func(ctx context.Context, c *client, l backend.Lease) error { return c.Release(ctx, l) }
	for name, test := range map[string]struct {
		reads      bool
		late, then func(context.Context, *client, backend.Lease) error
		want       error
	}{
		"Acquire, Release": {false, join, release, nil},
		"Acquire, refusal": {false, join, join, backend.ErrHeld},
		"Renew, Renew":     {true, renew, renew, backend.ErrLost},
		"Renew, Release":   {true, renew, release, nil},
	} {
		bubble(t, name, func(t *testing.T) {
			s := newServer(exact)
			c, l := checked(t, s), reading("late", time.Second)
			read(t, c, "other", time.Hour)
			if test.reads {
				read(t, c, l.Owner, l.TTL)
			}
			// A writer has a queue entry, but has not been able to set the mark.
			l.TTL = time.Hour
			deliver := c.delay("k", "swap")
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			is(t, "the delayed call", test.late(ctx, c, l), context.DeadlineExceeded)
			far := checked(t, s)
			far.delay("k", "swap")
			die(t, far, "writer")

			is(t, "the next call", test.then(t.Context(), c, l), test.want)
			if !deliver() {
				t.Fatal("no write was delayed")
			}
			hasReaders(t, checked(t, s), 1)
		})
	}
}

func TestCapacityForReaders(t *testing.T) {
	bubble(t, "48, and the next one waits", func(t *testing.T) {
		s := newServer(exact)
		c := checked(t, s)
		first := read(t, c, "first", time.Hour)
		for i := range 47 {
			read(t, c, fmt.Sprint(i), time.Hour)
		}
		readerRefused(t, c)
		slow := checked(t, s)
		slow.setRoute(distant(10 * ms))
		w := waitFor(t.Context(), slow, reading("waiter", time.Hour))
		time.Sleep(time.Second)
		is(t, "Release", c.Release(t.Context(), first), nil)
		readerRefused(t, c)
		served(t, w, 100*ms)

		seen := hasReaders(t, c, 48)
		_, err := c.Revoke(t.Context(), "k", seen.Token)
		is(t, "Revoke", err, nil)
		for _, owner := range []string{"0", "waiter"} {
			is(t, "Renew", c.Renew(t.Context(), reading(owner, time.Hour)), backend.ErrLost)
		}
		refused(t, c, "k")
	})
	bubble(t, "slow writes make it smaller, and one stall does not", func(t *testing.T) {
		c := checked(t, newServer(exact))
		c.setRoute(distant(ms))
		for i := range 10 {
			read(t, c, fmt.Sprint(i), time.Hour)
		}
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" {
				time.Sleep(time.Second)
			}
			r.apply()
			return nil
		})
		read(t, c, "stalls", time.Minute)
		read(t, c, "stalls too", time.Minute)
		readerRefused(t, c)
		time.Sleep(31 * time.Second)
		readerRefused(t, c) // the store is still slow

		c.setRoute(distant(ms))
		time.Sleep(31 * time.Second)
		read(t, c, "after the store has recovered", time.Minute)
	})
}

// A renewal that loses its races has few tries left, and a visit to the barrier costs half of one.
func TestStuckRenewalSeldomReadsTheBarrier(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		const races = 20
		s := newServer(exact)
		far, near := checked(t, s), checked(t, s)
		stuck, rival := read(t, far, "stuck", time.Hour), read(t, near, "rival", time.Hour)
		var lost, visits int
		far.setRoute(func(ctx context.Context, r request) error {
			switch {
			case r.key == "k" && r.op == "swap" && lost < races:
				lost++
				is(t, "the rival's Renew", near.Renew(ctx, rival), nil)
			case strings.HasPrefix(r.key, "distmutex-gate/") && r.op == "get":
				visits++
			}
			return distant(100*ms)(ctx, r)
		})
		is(t, "Renew", far.Renew(t.Context(), stuck), nil)
		if visits < 2 || visits > races/3 {
			t.Errorf("it has read the barrier %d times in %d races, want 2 to %d", visits, lost, races/3)
		}
	})
}

func TestBarrierIsClosedAgainAfterAFailedWrite(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		s := newServer(exact)
		far, near := checked(t, s), checked(t, s)
		stuck, rival := read(t, far, "stuck", time.Hour), read(t, near, "rival", time.Hour)
		var barrierWrites, lostBetween int
		far.setRoute(func(ctx context.Context, r request) error {
			switch {
			case r.op != "swap" || barrierWrites == 2:
			case r.key == "k":
				lostBetween += barrierWrites
				is(t, "the rival's Renew", near.Renew(ctx, rival), nil)
			default:
				barrierWrites++
				return errReset
			}
			return distant(100*ms)(ctx, r)
		})
		is(t, "Renew", far.Renew(t.Context(), stuck), nil)
		if lostBetween != 1 {
			t.Errorf("it has written the barrier again after %d races, want 1", lostBetween)
		}
	})
}

func TestCapacityForReadersOfASlowStore(t *testing.T) {
	effort.Full(t, "what many keys or clients cost")
	for name, store := range map[string]struct{ roundTrip, commit time.Duration }{
		"far":         {100 * ms, 0},
		"slow writes": {20 * ms, 80 * ms},
	} {
		eachCrowd(t, name, func(t *testing.T, c *crowd) {
			c.commit = store.commit
			clients := make([]*client, 48)
			for i := range clients {
				clients[i] = c.client(store.roundTrip)
				is(t, "Check", clients[i].Check(c.ctx), nil) // the rig's own self-test took no time
			}
			for _, cl := range clients {
				m := c.session(cl).RWMutex("k")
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
	inScene(t, "those before the next writer enter together", func(s scene) {
		reader := func(owner string) <-chan outcome { return waitFor(s.Context(), s.client(), reading(owner, time.Hour)) }
		run := []<-chan outcome{reader("a"), reader("b"), reader("c")}
		writer, last := s.waiter("writer"), reader("last")
		s.release()
		var held []backend.Lease
		for _, w := range run {
			held = append(held, served(s.T, w, 10*ms))
		}
		readerRefused(s.T, s.client())
		time.Sleep(time.Minute)
		hasReaders(s.T, s.client(), 3)
		for _, l := range held {
			s.unlock(l)
		}
		s.unlock(served(s.T, writer, 10*ms))
		served(s.T, last, 10*ms)
	})
	inScene(t, "a reader that has left delays nobody", func(s scene) {
		first := waitFor(s.Context(), s.client(), reading("first", time.Hour))
		second := waitFor(s.Context(), s.client(), reading("second", time.Hour))
		ctx, giveUp := context.WithCancel(s.Context())
		gone := waitFor(ctx, s.client(), reading("gone", time.Hour))
		last := waitFor(s.Context(), s.client(), reading("last", time.Hour))
		giveUp()
		<-gone
		s.unlock(reading("gone", time.Hour))
		time.Sleep(100 * ms)
		s.release()
		for _, w := range []<-chan outcome{first, second, last} {
			served(s.T, w, 10*ms)
		}
	})
	inScene(t, "a quick reader does not cost a slow one its place", func(s scene) {
		c := s.client()
		first := waitFor(s.Context(), s.client(), reading("first", time.Hour))
		slow := waitFor(s.Context(), c, reading("slow", time.Hour))
		quick := waitFor(s.Context(), connect(s.T, s.server, false, nil), reading("quick", time.Hour))
		s.waiter("writer")
		c.setRoute(distant(100 * ms))
		s.release()
		for _, w := range []<-chan outcome{first, slow, quick} {
			served(s.T, w, time.Second)
		}
	})
	inScene(t, "a dead reader delays the next by a turn", func(s scene) {
		first := waitFor(s.Context(), s.client(), reading("first", time.Hour))
		ctx, kill := context.WithCancel(s.Context())
		dead := waitFor(ctx, s.client(), reading("dead", time.Hour))
		kill()
		<-dead
		next := waitFor(s.Context(), s.client(), reading("next", time.Hour))
		s.release()
		served(s.T, first, 10*ms)
		served(s.T, next, 4*time.Second)
	})
	bubble(t, "a writer that gives up stops nobody", func(t *testing.T) {
		c := checked(t, newServer(exact))
		read(t, c, "a", time.Hour)
		die(t, c, "writer")
		readerRefused(t, c)
		is(t, "Release", c.Release(t.Context(), lease("k", "writer", time.Minute)), nil)
		read(t, c, "b", time.Hour)
	})
	bubble(t, "without a queue, the mark stops readers", func(t *testing.T) {
		s := newServer(exact)
		reader, writer := checked(t, s), checked(t, s)
		for _, c := range []*client{reader, writer} {
			c.setRoute(func(_ context.Context, r request) error {
				if r.key != "k" {
					return errReset
				}
				r.apply()
				return nil
			})
		}
		a, b := read(t, reader, "a", time.Hour), read(t, reader, "b", time.Hour)
		w := wait(t.Context(), writer, "writer")
		time.Sleep(time.Second)
		readerRefused(t, reader)
		is(t, "Release", reader.Release(t.Context(), a), nil)
		is(t, "Release", reader.Release(t.Context(), b), nil)
		served(t, w, time.Second)
	})
}

// Near readers change the record many times within each round trip of a far process.
func TestFarProcessBesideBusyReaders(t *testing.T) {
	eachCrowd(t, "", func(t *testing.T, c *crowd) {
		var rw sync.RWMutex // is never contended if the lock works
		for range 3 {
			m := c.session(c.client(10 * ms)).RWMutex("k")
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
		far := c.session(c.client(200 * ms)).RWMutex("k")
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		is(t, "the far reader", far.RDo(ctx, func(ctx context.Context) error {
			if holds, _ := c.during(25 * time.Second); holds < 50 {
				t.Errorf("the near readers had only %d holds meanwhile", holds)
			}
			return context.Cause(ctx)
		}), nil)
		is(t, "the far writer", far.Do(ctx, func(context.Context) error {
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

// The record takes about 200 writes a second, so each of these readers waits for a third of a second.
func TestReadersThatSaturateTheRecordGetOn(t *testing.T) {
	effort.Long(t, "32 busy readers")
	eachCrowd(t, "", func(t *testing.T, c *crowd) {
		c.commit = 3 * ms
		var late atomic.Int64
		for range 32 {
			m := c.session(c.client(ms)).RWMutex("k")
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
		holds, requests := c.during(5 * time.Second)
		if holds < 400 || late.Load() > holds/50 || requests > 60*holds {
			t.Errorf("%d holds took %d requests, and %d waited for over a second", holds, requests, late.Load())
		}
	})
}

func TestUnknownGroupIsAHeldLock(t *testing.T) {
	for name, edit := range map[string][2]string{"later version": {"readers1.", "readers2."}, "damaged list": {`"label":"`, `"label":"? `}} {
		bubble(t, name, func(t *testing.T) {
			s := newServer(exact)
			read(t, checked(t, s), "a", time.Minute)
			data := strings.Replace(s.data("k"), edit[0], edit[1], 1)
			s.with(func() { s.put("k", []byte(data)) })
			c := checked(t, s)
			readerRefused(t, c)
			refused(t, c, "k")
			time.Sleep(time.Minute + ms)
			read(t, c, "b", time.Minute)
		})
	}
}
