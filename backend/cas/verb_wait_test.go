package cas_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

const ms = time.Millisecond

type outcome struct {
	backend.Lease
	err error
}

// wait calls Wait for the key "k", and returns when that call blocks.
func wait(ctx context.Context, c *client, owner string) <-chan outcome {
	return waitFor(ctx, c, lease("k", owner, time.Minute))
}

func waitFor(ctx context.Context, c *client, want backend.Lease) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		got, err := c.Wait(ctx, want)
		done <- outcome{got, err}
	}()
	synctest.Wait()
	return done
}

// served returns the grant that a waiter gets within limit.
func served(t *testing.T, w <-chan outcome, limit time.Duration) backend.Lease {
	t.Helper()
	select {
	case got := <-w:
		if got.err != nil || got.TTL == 0 {
			t.Fatalf("Wait: %+v, want a grant", got)
		}
		return got.Lease
	case <-time.After(limit + 1):
		t.Fatalf("the waiter has no grant after %v", limit)
		panic("unreachable")
	}
}

// die leaves a queue entry, as a process does that is killed.
func die(t *testing.T, c *client, owner string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w := wait(ctx, c, owner)
	cancel()
	is(t, "Wait", (<-w).err, context.Canceled)
}

func fails(context.Context, request) error { return errReset }

// ticketAfterAFailure joins the queue, and lets a read fail.
func ticketAfterAFailure(t *testing.T, c *client, owner string) string {
	t.Helper()
	w := wait(t.Context(), c, owner)
	c.intercept("k", "get", 0, fails)
	hint := <-w
	if hint.err != nil || hint.TTL > 0 || hint.Ticket == "" {
		t.Fatalf("Wait: %+v, want a hint with a ticket", hint)
	}
	return hint.Ticket
}

// scene is a store on which one client holds the key "k" for an hour.
type scene struct {
	*testing.T
	*server
	holder *client
	held   backend.Lease
}

func inScene(t *testing.T, name string, f func(scene)) {
	bubble(t, name, func(t *testing.T) {
		s := newServer(exact)
		c := checked(t, s)
		f(scene{t, s, c, acquire(t, c, lease("k", "holder", time.Hour))})
	})
}

func (s scene) client() *client { return checked(s.T, s.server) }

// waiter returns the outcome of a Wait by a new client.
func (s scene) waiter(owner string) <-chan outcome { return wait(s.Context(), s.client(), owner) }

func (s scene) release() { s.Helper(); s.unlock(s.held) }

func (s scene) unlock(l backend.Lease) {
	s.Helper()
	is(s.T, "Release", s.holder.Release(s.Context(), l), nil)
}

func (s scene) waiting(want int) {
	s.Helper()
	if seen, err := s.client().Inspect(s.Context(), "k"); err != nil || seen.Waiting != want {
		s.Fatalf("%d are waiting (%v), want %d", seen.Waiting, err, want)
	}
}

// counting counts the requests of c that match.
func counting(c *client, op, key string) *atomic.Int64 {
	var n atomic.Int64
	c.setRoute(func(_ context.Context, r request) error {
		if r.op == op && r.key == key {
			n.Add(1)
		}
		r.apply()
		return nil
	})
	return &n
}

func TestWaitersWriteAHeldKeyOnce(t *testing.T) {
	inScene(t, "however they end", func(s scene) {
		c := s.client()
		writes := counting(c, "swap", "k")
		for i := range 20 {
			want := lease("k", fmt.Sprint(i), time.Hour)
			ctx, cancel := []patience{deadline(time.Second), cancelledAfter(time.Second)}[i%2](s.Context())
			c.Wait(ctx, want)
			cancel()
			is(s.T, "Release", c.Release(s.Context(), want), nil)
		}
		if writes.Load() != 1 {
			s.Errorf("20 waiters wrote the lock's record %d times", writes.Load())
		}
		s.waiting(0)
		if n := s.holder.count(s.release); n != 5 {
			s.Errorf("Release took %d requests, want a write that meets the mark, and a read and a write each to call the queue and to unmark it", n)
		}
		acquire(s.T, c, lease("k", "next", time.Second))
	})
}

func TestQueueEntryEndsByItself(t *testing.T) {
	inScene(t, "after 30 s, unless it is renewed", func(s scene) {
		die(s.T, s.client(), "dead")
		first := s.waiter("first")
		time.Sleep(29 * time.Second)
		s.waiting(2)
		time.Sleep(time.Second)
		s.waiting(1)
		second := s.waiter("second")
		for range 100 {
			time.Sleep(time.Second)
			s.waiting(2)
		}
		s.release()
		s.unlock(served(s.T, first, 0))
		served(s.T, second, 0)
	})
}

// heldAfterAWait makes the hold of the scene one that has come from the queue, and so has the mark.
func (s *scene) heldAfterAWait() {
	// One client might note its release after its grant, and would then have to read before the next.
	next := s.client()
	w := wait(s.Context(), next, "waited")
	s.release()
	s.held = served(s.T, w, 0)
	s.holder = next
}

func TestReleaseReadsTheQueueAfterItsWrite(t *testing.T) {
	inScene(t, "so the waiter does not wait for that", func(s scene) {
		s.heldAfterAWait()
		w := s.waiter("next")
		read := s.holder.intercept(cas.QueueKey("k"), "get", 0, func(_ context.Context, r request) error {
			served(s.T, w, 0)
			r.apply()
			return nil
		})
		if n := s.holder.count(s.release); n != 2 || !read() {
			s.Errorf("Release took %d requests, want a write and a read of the queue", n)
		}
	})
	inScene(t, "and passes over each waiter that has left meanwhile", func(s scene) {
		s.heldAfterAWait()
		s.dieInARow("gone", 3)
		c, next, left := s.client(), s.waiter("next"), 0
		s.holder.setRoute(func(ctx context.Context, r request) error {
			if r.op == "swap" && left < 3 {
				is(s.T, "Release", c.Release(ctx, lease("k", fmt.Sprint("gone", left), time.Minute)), nil)
				left++
			}
			r.apply()
			return nil
		})
		s.release()
		served(s.T, next, 0)
	})
	inScene(t, "and frees the key at the end of the queue, in spite of a conflict", func(s scene) {
		s.heldAfterAWait()
		s.holder.intercept(cas.QueueKey("k"), "get", 0, func(_ context.Context, r request) error {
			s.with(func() { s.put("k", s.rows["k"].Data) })
			r.apply()
			return nil
		})
		s.release()
		acquire(s.T, s.client(), lease("k", "next", time.Second))
	})
}

func TestReleaseReadsTheQueueBeforeASlowWrite(t *testing.T) {
	inScene(t, "and so does not call a waiter that has left", func(s scene) {
		const write = 10 * ms
		s.heldAfterAWait()
		c := s.client()
		die(s.T, c, "gone")
		next := s.waiter("next")
		is(s.T, "Release", c.Release(s.Context(), lease("k", "gone", time.Minute)), nil)
		s.holder.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" {
				time.Sleep(write)
			}
			r.apply()
			return nil
		})
		is(s.T, "Renew", s.holder.Renew(s.Context(), s.held), nil)

		began := time.Now()
		s.release()
		served(s.T, next, 0)
		if took := time.Since(began); took != write {
			s.Errorf("the hand-over took %v, want one write of %v", took, write)
		}
	})
}

func TestDeadWaiterCostsOneTurn(t *testing.T) {
	inScene(t, "and the order stays", func(s scene) {
		die(s.T, s.client(), "dead")
		first, second := s.waiter("first"), s.waiter("second")
		s.release()
		time.Sleep(2*time.Second - ms)
		s.waiting(3)
		s.unlock(served(s.T, first, 5*ms))
		served(s.T, second, 0)
	})
}

// dieInARow leaves n entries in the queue.
func (s scene) dieInARow(name string, n int) {
	c := s.client()
	for i := range n {
		die(s.T, c, fmt.Sprint(name, i))
	}
}

func TestDeadWaitersInARow(t *testing.T) {
	inScene(t, "cost little more than one", func(s scene) {
		s.dieInARow("dead", 20)
		first, second := s.waiter("first"), s.waiter("second")
		s.release()
		s.unlock(served(s.T, first, 4*time.Second))
		served(s.T, second, 0)
	})
	inScene(t, "keep the order of a far waiter", func(s scene) {
		s.dieInARow("dead", 4)
		c := s.client()
		c.setRoute(func(_ context.Context, r request) error { time.Sleep(200 * ms); r.apply(); return nil })
		far := wait(s.Context(), c, "far")
		time.Sleep(time.Second)
		s.waiter("near")
		s.release()
		served(s.T, far, 4*time.Second)
	})
	inScene(t, "cost a waiter that has become slow its place only once", func(s scene) {
		s.dieInARow("early", 4)
		c := s.client()
		far, near := wait(s.Context(), c, "far"), s.waiter("near")
		c.setRoute(func(_ context.Context, r request) error { time.Sleep(200 * ms); r.apply(); return nil })
		s.dieInARow("late", 4)
		s.release()
		got := served(s.T, near, 3*time.Second)

		time.Sleep(3 * time.Second) // the far one joins again
		s.waiter("next")
		s.unlock(got)
		served(s.T, far, 5*time.Second)
	})
	for _, tick := range []time.Duration{0, exact, time.Second} {
		bubble(t, fmt.Sprint("keep the order of a waiter that polls,tick=", tick), func(t *testing.T) {
			s := scene{T: t, server: newServer(tick)}
			s.holder = s.client()
			s.held = acquire(t, s.holder, lease("k", "holder", time.Hour))
			s.dieInARow("dead", 6)
			first := wait(t.Context(), connect(t, s.server, false, &cas.Options{Poll: 500 * ms}), "first")
			time.Sleep(100 * ms)
			s.release()
			s.waiter("second") // sees the turn long before the first does
			served(t, first, 4*time.Second)
		})
	}
}

func TestWaiterThatWasPassedOverJoinsAgain(t *testing.T) {
	inScene(t, "after a pause", func(s scene) {
		c := s.client()
		paused, second := wait(s.Context(), c, "paused"), s.waiter("second")
		resume := c.hold()
		s.release()
		got := served(s.T, second, 3*time.Second)
		resume()
		time.Sleep(time.Second)
		s.waiting(1)
		s.unlock(got)
		served(s.T, paused, 0)
	})
}

func TestWaiterThatGivesUp(t *testing.T) {
	leave := func(s scene, c *client) {
		is(s.T, "Release", c.Release(s.Context(), lease("k", "gone", time.Minute)), nil)
	}
	inScene(t, "is not called", func(s scene) {
		c := s.client()
		die(s.T, c, "gone")
		next := s.waiter("next")
		conflict(c, 3)
		leave(s, c)
		s.waiting(1)
		s.release()
		served(s.T, next, 0)
	})
	inScene(t, "passes its turn on", func(s scene) {
		c := s.client()
		die(s.T, c, "gone")
		next := s.waiter("next")
		s.release()
		conflict(c, 1)
		leave(s, c)
		served(s.T, next, 0)
	})
	inScene(t, "passes on a turn that came while it left", func(s scene) {
		c := s.client()
		die(s.T, c, "gone")
		next := s.waiter("next")
		c.intercept(cas.QueueKey("k"), "swap", 0, func(_ context.Context, r request) error { s.release(); r.apply(); return nil })
		leave(s, c)
		served(s.T, next, 0)
	})
	inScene(t, "passes on a turn that came in its last moment", func(s scene) {
		ctx, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		c := s.client()
		w, next := wait(ctx, c, "gone"), s.waiter("next")
		time.Sleep(900 * ms)
		resume := c.hold()
		s.release()
		is(s.T, "Wait", (<-w).err, context.DeadlineExceeded)
		resume()
		leave(s, c)
		served(s.T, next, 0)
	})
	inScene(t, "cancels a write of the queue that got no answer", func(s scene) {
		next, c := s.waiter("next"), s.client()
		deliver := c.delay(cas.QueueKey("k"), "swap")
		die(s.T, c, "gone")
		leave(s, c)
		if !deliver() {
			s.Fatal("no Swap was delayed")
		}
		s.waiting(1)
		s.release()
		served(s.T, next, 0)
	})
	inScene(t, "closes the barrier if it is stuck", func(s scene) {
		c := s.client()
		die(s.T, c, "gone")
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" && s.data(cas.BarrierKey("k")) == "" && r.key == cas.QueueKey("k") {
				s.with(func() { s.put(r.key, s.rows[r.key].Data) })
			}
			r.apply()
			return nil
		})
		began := time.Now()
		if leave(s, c); time.Since(began) > 2*time.Second {
			s.Errorf("it took %v to leave", time.Since(began))
		}
		s.waiting(0)
	})
}

func TestQueueEntrySurvivesAFailedRequest(t *testing.T) {
	inScene(t, "of the lock, under a new owner", func(s scene) {
		c, want := s.client(), lease("k", "second attempt", time.Minute)
		want.Ticket = ticketAfterAFailure(s.T, c, "first attempt")
		later := s.waiter("later")
		w := waitFor(s.Context(), c, want)
		s.waiting(2)
		s.release()
		s.unlock(served(s.T, w, 0))
		served(s.T, later, 0)
	})
	unmarked := errors.New("not marked as an outage")
	for _, test := range []struct {
		op  string
		err error
	}{{"get", errReset}, {"swap", errReset}, {"get", unmarked}, {"swap", unmarked}} {
		inScene(t, fmt.Sprint("of the queue: ", test.op, ", ", test.err), func(s scene) {
			c := s.client()
			w, later := wait(s.Context(), c, "first"), s.waiter("later")
			failed := c.intercept(cas.QueueKey("k"), test.op, 0, func(context.Context, request) error { return test.err })
			if time.Sleep(40 * time.Second); !failed() {
				s.Fatal("no request has failed")
			}
			s.release()
			s.unlock(served(s.T, w, 0))
			served(s.T, later, 0)
		})
	}
	inScene(t, "of the holder, which calls the next number", func(s scene) {
		w := s.waiter("first")
		s.holder.setRoute(func(_ context.Context, r request) error {
			if r.key != "k" {
				return errReset
			}
			r.apply()
			return nil
		})
		s.release()
		served(s.T, w, 0)
	})
	inScene(t, "but an outage is reported", func(s scene) {
		c, want := s.client(), lease("k", "a", time.Minute)
		want.Ticket = ticketAfterAFailure(s.T, c, "a")
		c.setRoute(fails)
		_, err := c.Wait(s.Context(), want)
		is(s.T, "Wait", err, backend.ErrUnavailable)
	})
}

func TestServedWaiterIsNotCalledAgain(t *testing.T) {
	inScene(t, "after the mark has gone", func(s scene) {
		first := s.waiter("first")
		s.release()
		s.unlock(served(s.T, first, 0))
		s.held = acquire(s.T, s.holder, lease("k", "again", time.Hour))
		second := s.waiter("second")
		s.waiting(1)
		s.release()
		served(s.T, second, 0)
	})
}

func TestWaiterThatJoinsDuringAReleaseIsNotLeftAsleep(t *testing.T) {
	inScene(t, "the holder has read an empty queue", func(s scene) {
		die(s.T, s.client(), "sets the mark")
		time.Sleep(time.Minute)
		is(s.T, "Renew", s.holder.Renew(s.Context(), s.held), nil)
		var w <-chan outcome
		s.holder.intercept("k", "swap", 1, func(_ context.Context, r request) error { w = s.waiter("late"); r.apply(); return nil })
		s.release()
		served(s.T, w, 10*ms)
	})
}

func TestReleaseDoesNotWaitForASilentQueue(t *testing.T) {
	inScene(t, "until its time is up", func(s scene) {
		w := s.waiter("first")
		is(s.T, "Renew", s.holder.Renew(s.Context(), s.held), nil)
		s.holder.delay(cas.QueueKey("k"), "get")
		ctx, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		is(s.T, "Release", s.holder.Release(ctx, s.held), nil)
		served(s.T, w, 0)
	})
}

func TestWaiterBeyondAFullQueueGetsAQueueEntry(t *testing.T) {
	inScene(t, "when one is free", func(s scene) {
		c := s.client()
		first := wait(s.Context(), c, "first")
		for i := range 127 {
			die(s.T, c, fmt.Sprint(i))
		}
		s.waiter("beyond")
		s.waiting(128)
		s.release()
		served(s.T, first, 0)
		time.Sleep(time.Second + ms)
		s.waiting(128)
	})
}

// closeBarrier has a waiter lose its writes of the queue until it has closed the barrier.
func (s scene) closeBarrier() <-chan outcome {
	c := s.client()
	c.setRoute(func(_ context.Context, r request) error {
		if r.op == "swap" && r.key == cas.QueueKey("k") && s.data(cas.BarrierKey("k")) == "" {
			s.with(func() { s.put(r.key, []byte(freeRecord)) })
		}
		r.apply()
		return nil
	})
	w := wait(s.Context(), c, "stuck")
	for s.data(cas.BarrierKey("k")) == "" {
		time.Sleep(ms)
		synctest.Wait()
	}
	return w
}

func TestBarrier(t *testing.T) {
	inScene(t, "stops later arrivals, and opens by itself", func(s scene) {
		stuck := s.closeBarrier()
		time.Sleep(ms)
		later := s.waiter("later")
		time.Sleep(90 * ms)
		s.waiting(1)
		time.Sleep(20 * ms)
		s.waiting(2)
		s.release()
		s.unlock(served(s.T, stuck, 0))
		served(s.T, later, 0)
	})
	inScene(t, "is open after the clock was set back", func(s scene) {
		s.closeBarrier()
		c := s.client()
		s.with(func() { s.offset = -time.Hour })
		wait(s.Context(), c, "later")
		s.waiting(2)
	})
}

func TestWaitersPollIfTheQueueIsRefused(t *testing.T) {
	forbidden := errors.New("forbidden")
	for name, test := range map[string]struct {
		op   string // the request that fails for any other key than the lock's
		err  error
		most int64
	}{
		"forbidden":          {"get", forbidden, 2},
		"seems to be down":   {"get", errReset, 7},
		"over a quota":       {"swap", backend.ErrFull, 2},
		"conflicts for ever": {"swap", cas.ErrConflict, 100},
	} {
		inScene(t, name, func(s scene) {
			var refusals atomic.Int64
			c := s.holder
			c.setRoute(func(_ context.Context, r request) error {
				if r.key != "k" && r.op == test.op {
					refusals.Add(1)
					return test.err
				}
				r.apply()
				return nil
			})
			for i := range 10 {
				s.waiting(0)
				w := wait(s.Context(), c, fmt.Sprint(i))
				time.Sleep(2 * time.Second)
				s.waiting(1)
				s.release()
				s.held = served(s.T, w, 300*ms)
			}
			s.release()
			acquire(s.T, c, lease("k", "last", time.Second))
			if n := refusals.Load(); n == 0 || n > test.most || len(s.rows) != 2 {
				s.Errorf("%d requests were refused, want at most %d; the store has %d records, want 2", n, test.most, len(s.rows))
			}
			c.setRoute(nil)
			time.Sleep(time.Minute)
			acquire(s.T, c, lease("k", "again", time.Hour))
			if wait(s.Context(), c, "joins"); s.data(cas.QueueKey("k")) == "" {
				s.Error("the client does not try the queue again")
			}
		})
	}
	onlyTheLock := func(_ context.Context, r request) error {
		if r.key != "k" {
			return forbidden
		}
		r.apply()
		return nil
	}
	inScene(t, "behind the mark of a dead waiter", func(s scene) {
		die(s.T, s.client(), "dead")
		c := s.client()
		c.setRoute(onlyTheLock)
		w := wait(s.Context(), c, "restricted")
		s.release()
		served(s.T, w, 3*time.Second)
	})
	inScene(t, "and a client that only tries drops that mark", func(s scene) {
		die(s.T, s.client(), "dead")
		s.holder.setRoute(onlyTheLock)
		s.release()
		time.Sleep(3 * time.Second)
		s.unlock(acquire(s.T, s.holder, lease("k", "after the turn", time.Second)))
		acquire(s.T, s.holder, lease("k", "at once", time.Second))
	})
}

func TestQueueIsInvisible(t *testing.T) {
	inScene(t, "to List, which writes nothing, and it is swept", func(s scene) {
		first := s.closeBarrier()
		time.Sleep(2 * time.Second)
		second, c := s.waiter("second"), s.client()
		before := s.writes
		all, err := c.List(s.Context(), "")
		if s.waiting(2); err != nil || len(all) != 1 || all[0].Key != "k" || all[0].Waiting != 2 || s.writes != before+1 {
			s.Errorf("List: %+v, %v; and %d writes beside a self-test", all, err, s.writes-before-1)
		}
		s.release()
		s.unlock(served(s.T, first, 0))
		s.unlock(served(s.T, second, 0))
		time.Sleep(time.Hour)
		s.unlock(acquire(s.T, s.holder, lease("other", "a", time.Second)))
		time.Sleep(time.Minute)
		if s.data(cas.BarrierKey("k")) != "" {
			s.Error("the barrier was not swept")
		}
	})
}

func TestConflictWithAnUnchangedVersionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, refusals := checked(t, newServer(exact)), 0
		refuse := func(n int) {
			refusals = 0
			c.setRoute(func(_ context.Context, r request) error {
				if r.op == "swap" && refusals < n {
					refusals++
					return cas.ErrConflict
				}
				r.apply()
				return nil
			})
		}
		for _, verb := range []func(context.Context, backend.Lease) (backend.Lease, error){c.Acquire, c.Wait} {
			refuse(1000)
			_, err := verb(t.Context(), lease("k", "a", time.Minute))
			if !errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), "keeps refusing") || refusals > 15 {
				t.Errorf("after %d refusals: %v", refusals, err)
			}
		}
		refuse(5) // as while another write is under way
		acquire(t, c, lease("k", "a", time.Minute))
	})
}

// What clients that predate the queue record do to a record is written out here, as they would store it.
func TestQueueTakesTurnsWithOtherEntries(t *testing.T) {
	inScene(t, "of the turn list", func(s scene) {
		edit := func(old, new string) {
			data := s.data("k")
			if !strings.Contains(data, old) {
				s.Fatalf("no %s in %s", old, data)
			}
			s.with(func() { s.put("k", []byte(strings.Replace(data, old, new, 1))) })
		}
		first, second := s.waiter("first"), s.waiter("second")
		edit(`"],"retired"`, `","old1","old2"],"retired"`)
		s.waiting(4)
		s.release()
		s.unlock(served(s.T, first, 0))
		for _, want := range []string{"old1", "old2"} {
			if got := cas.Turn([]byte(s.data("k"))); got != want {
				s.Fatalf("the turn is %q, want %q", got, want)
			}
			time.Sleep(2*time.Second + 10*ms)
		}
		served(s.T, second, 0)
	})
}

func TestMarkDoesNotOverfillTheTurnList(t *testing.T) {
	inScene(t, "when the lease runs out", func(s scene) {
		turnList := `,"queue":["old"` + strings.Repeat(`,"old"`, 127) + `]}`
		data := strings.TrimSuffix(s.data("k"), "}") + turnList
		s.with(func() { s.put("k", []byte(data)) })
		s.waiter("new")
		s.with(func() { s.offset += time.Hour - 10*time.Second })
		s.waiter("newer")
		time.Sleep(11 * time.Second)
		s.waiting(128)
	})
}

func TestOnlyTheMarkIsOptional(t *testing.T) {
	full := func(c *client) {
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" && r.key == "k" {
				return backend.ErrFull
			}
			r.apply()
			return nil
		})
	}
	inScene(t, "a waiter that can't set it goes on, and cancels nothing", func(s scene) {
		c := s.client()
		full(c)
		w := wait(s.Context(), c, "first")
		time.Sleep(time.Second)
		refused(s.T, c, "k")
		c.setRoute(nil)
		s.release()
		served(s.T, w, time.Second)
	})
	inScene(t, "one that can't start a turn says so", func(s scene) {
		c := s.client()
		die(s.T, c, "dead")
		die(s.T, c, "dead too")
		s.release()
		time.Sleep(3 * time.Second)
		full(c)
		_, err := c.Wait(s.Context(), lease("k", "third", time.Minute))
		is(s.T, "Wait", err, backend.ErrFull)
	})
}

func TestWaiterThatFindsNoMarkKeepsTheOrder(t *testing.T) {
	inScene(t, "of the queue", func(s scene) {
		unmarked, c := s.data("k"), s.client()
		first := wait(s.Context(), c, "first")
		second := s.waiter("second")
		time.Sleep(100 * ms)
		resume := c.hold()
		s.with(func() { s.put("k", []byte(unmarked)) })
		s.release()
		time.Sleep(1500 * ms)
		resume()
		s.unlock(served(s.T, first, time.Second))
		served(s.T, second, 0)
	})
}

func TestQuotaSparesQueuesThatExist(t *testing.T) {
	inScene(t, "of other keys", func(s scene) {
		c := s.client()
		s.waiter("creates the queue")
		acquire(s.T, s.holder, lease("new", "holder", time.Hour))
		c.setRoute(func(_ context.Context, r request) error {
			if r.op == "swap" && r.key == cas.QueueKey("new") {
				return backend.ErrFull
			}
			r.apply()
			return nil
		})
		waitFor(s.Context(), c, lease("new", "polls", time.Minute))
		time.Sleep(time.Second)
		wait(s.Context(), c, "joins")
		s.waiting(2)
	})
}

func TestBriefContentionLeavesTheBarrierOpen(t *testing.T) {
	inScene(t, "so it has no record", func(s scene) {
		s.waiter("first")
		c := s.client()
		conflict(c, 5)
		wait(s.Context(), c, "second")
		time.Sleep(time.Second)
		if s.waiting(2); s.data(cas.BarrierKey("k")) != "" {
			s.Error("five quick conflicts closed the barrier")
		}
	})
}

// restless is a store whose Watch never blocks.
type restless struct{ *link }

func (restless) Watch(context.Context, string, string, string) error { return nil }

func TestWatchThatNeverBlocksCausesNoBusyLoop(t *testing.T) {
	inScene(t, "but polls", func(s scene) {
		l := &link{server: s.server}
		b, err := cas.New(restless{l}, &cas.Options{Poll: 100 * ms})
		is(s.T, "New", err, nil)
		l.setRoute(func(_ context.Context, r request) error { time.Sleep(ms); r.apply(); return nil })
		if n := l.count(func() { wait(s.Context(), &client{b, l}, "waiter"); time.Sleep(time.Second) }); n > 30 {
			s.Errorf("%d requests in a second", n)
		}
	})
}

func TestTryLeavesAMissedTurnToTheWaitersAtFirst(t *testing.T) {
	inScene(t, "but not for long", func(s scene) {
		s.dieInARow("dead", 2)
		s.release()
		time.Sleep(2*time.Second + time.Millisecond)
		_, err := s.client().Acquire(s.Context(), lease("k", "early", time.Second))
		is(s.T, "Acquire", err, backend.ErrHeld)
		time.Sleep(50 * time.Millisecond)
		acquire(s.T, s.client(), lease("k", "later", time.Second))
	})
}
