package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// In the loads of this file, one process uses many keys. At first, the store is never overloaded.

// steady locks free keys at a constant rate, on a store that is far and answers unevenly.
func steady(w *world) {
	s := w.holder(20)
	l := w.drawLatency(100*ms, 400*ms, 1)
	w.network.set(l)
	w.stream(s, draw(w, "rate", 80, 250), 8*sec, draw(w, "deadline", 6*l.median, 16*l.median))
}

// busy is steady with hundreds of calls in flight, on a store that answers evenly.
func busy(w *world) {
	s := w.holder(20)
	w.network.set(w.drawLatency(200*ms, 500*ms, 0.1))
	w.stream(s, draw(w, "rate", 600, 1000), 8*sec, 3*sec)
}

// slowdown holds many locks while the store becomes slow.
func slowdown(w *world) {
	w.holder(draw(w, "locks", 300, 800))
	w.network.set(w.drawLatency(150*ms, 600*ms, 1))
	time.Sleep(20 * sec)
}

// spell holds many locks and takes new ones, while the store is for a time so slow that renewals seem late.
func spell(w *world) {
	s := w.holder(draw(w, "locks", 400, 1000))
	usual := latency{median: 20 * ms, spread: 0.1}
	slow := latency{median: draw(w, "spell", 600*ms, 800*ms), spread: usual.spread}
	w.network.set(usual)
	time.AfterFunc(2*sec, func() { w.network.set(slow) })
	time.AfterFunc(14*sec, func() { w.network.set(usual) })
	w.stream(s, draw(w, "rate", 50, 150), 16*sec, 3*sec)
}

// hiccup locks free keys at a constant rate. For a while, the answers are slow.
func hiccup(w *world) {
	s := w.holder(20)
	usual := w.drawLatency(100*ms, 200*ms, 0.3)
	deadline := draw(w, "deadline", sec, 2*sec)
	slow := latency{median: draw(w, "hiccup", deadline/3, deadline), spread: usual.spread}
	w.network.set(usual)
	time.AfterFunc(sec/2, func() { w.network.set(slow) })
	time.AfterFunc(sec/2+draw(w, "length", sec, 3*sec), func() { w.network.set(usual) })
	w.stream(s, draw(w, "rate", 200, 400), 8*sec, deadline)
}

// burst locks many free keys at once.
func burst(w *world) {
	s := w.holder(1)
	w.network.set(w.drawLatency(50*ms, 300*ms, 0.5))
	deadline := draw(w, "deadline", sec, 3*sec)
	w.each(draw(w, "calls", 400, 1200), func(i int) { w.useFree(s, i, deadline) })
}

// slowWrites locks free keys at a constant rate, on a store that reads much faster than it writes.
func slowWrites(w *world) {
	s := w.holder(20)
	w.network.set(w.drawLatency(20*ms, 40*ms, 0.2))
	w.network.slowDown(draw(w, "write", 150*ms, 250*ms), func(r request) bool { return r.writes })
	w.stream(s, draw(w, "rate", 250, 350), 15*sec, 3*sec)
}

// slowKeys holds many locks while half of them become slow, as if their shards were.
func slowKeys(w *world) {
	w.holder(draw(w, "locks", 800, 1200))
	isEven := func(r request) bool { return strings.ContainsAny(r.key[len(r.key)-1:], "02468") }
	w.network.slowDown(draw(w, "delay", 400*ms, 600*ms), isEven)
	time.Sleep(20 * sec)
}

// silent locks free keys, beside calls for other keys that get no answer and don't count.
func silent(w *world) { lockBesideSilentKeys(w, 20, 150) }

// hanging is silent with so many of those calls that they are the majority.
func hanging(w *world) { lockBesideSilentKeys(w, 110, 200) }

func lockBesideSilentKeys(w *world, leastRate, mostRate int) {
	const length = 6 * sec
	s := w.holder(20)
	w.network.set(w.drawLatency(5*ms, 50*ms, 0.5))
	w.atRate(draw(w, "silent", leastRate, mostRate), length, func(i int) {
		_ = use(s.Mutex(fmt.Sprint(silentPrefix, i)).Hold, 3*sec, briefly)
	})
	w.stream(s, draw(w, "rate", 20, 100), length, sec)
}

// exodus has many waiters give up at once. Soon afterwards their keys are unlocked, and another process wants them.
func exodus(w *world) {
	const waitFor = 4 * sec
	s := w.holder(10)
	taken := w.takeKeys(draw(w, "waiters", 200, 600))
	next := w.nearProcess()
	w.network.set(w.drawLatency(10*ms, 150*ms, 0.5))
	unlockAfter := draw(w, "unlock", 100*ms, sec)
	w.each(len(taken), func(i int) {
		key := taken[i].Key()
		_ = use(s.Mutex(key).Hold, waitFor, briefly)
		time.Sleep(unlockAfter)
		_ = taken[i].Unlock(context.Background())
		w.tally.called(use(next.Mutex(key).Hold, sec/2, briefly))
	})
}

// The remaining loads ask for more than the store can serve.

// waiters wait for held keys, give up, and come again.
func waiters(w *world) {
	s, capacity := w.holderOnNarrowStore()
	taken := w.takeKeys(draw(w, "waiters", 2*capacity, 5*capacity))
	deadline := draw(w, "deadline", 2*sec, 8*sec)
	w.loops(len(taken), 20*sec, func(i int) { _ = use(s.Mutex(taken[i].Key()).Hold, deadline, briefly) })
}

// workers each lock a free key of their own, again and again.
func workers(w *world) {
	s, capacity := w.holderOnNarrowStore()
	deadline := draw(w, "deadline", 4*sec, 10*sec)
	w.loops(draw(w, "workers", capacity/2, 2*capacity), 12*sec, func(i int) { w.useFree(s, i, deadline) })
}

// flood locks free keys at a constant rate. Each takes at least two requests.
func flood(w *world) {
	s, capacity := w.holderOnNarrowStore()
	w.stream(s, draw(w, "rate", capacity/2, 3*capacity/2), 10*sec, draw(w, "deadline", sec, 3*sec))
}

// stall is a flood in which the store's answers take seconds for a moment.
func stall(w *world) {
	flood(w)
	time.Sleep(draw(w, "begin", sec/2, 3*sec))
	w.network.slowDown(draw(w, "stall", sec, 3*sec), func(request) bool { return true })
	time.Sleep(100 * ms)
	w.network.slowDown(0, nil)
}

// hoard asks for more locks than it can renew, and keeps what it gets.
func hoard(w *world) {
	s, capacity := w.holderOnNarrowStore()
	ctx, cancel := context.WithTimeout(context.Background(), 25*sec)
	defer cancel()
	w.each(draw(w, "locks", 4*capacity, 10*capacity), func(i int) {
		h, err := s.Mutex(fmt.Sprint("shard/", i)).Hold(ctx)
		w.tally.called(err)
		if err == nil {
			w.tally.keep(h)
		}
	})
	<-ctx.Done()
}

// holder returns a process that holds n locks, and should keep them.
func (w *world) holder(n int) *mutex.Session {
	s := w.process()
	for i := range n {
		w.tally.keep(must(s.Mutex(fmt.Sprint("own/", i)).Hold(context.Background())))
	}
	return s
}

// holderOnNarrowStore also returns the number of requests that the store serves in a second.
func (w *world) holderOnNarrowStore() (s *mutex.Session, capacity int) {
	const roundTrip = 20 * ms
	w.network.connections = draw(w, "connections", 2, 5)
	w.network.set(latency{median: roundTrip, spread: 0.2})
	return w.holder(10), w.network.connections * int(sec/roundTrip)
}

// takeKeys has another process lock n keys.
func (w *world) takeKeys(n int) []*mutex.Hold {
	rival := w.nearProcess()
	holds := make([]*mutex.Hold, n)
	for i := range holds {
		m := rival.Mutex(fmt.Sprint("taken/", i)).With(mutex.LockOptions{TTL: time.Hour})
		holds[i] = must(m.Hold(context.Background()))
	}
	return holds
}

func (w *world) useFree(s *mutex.Session, i int, deadline time.Duration) {
	w.tally.called(use(s.Mutex(fmt.Sprint("free/", i)).Hold, deadline, briefly))
}

// stream uses rate free keys a second.
func (w *world) stream(s *mutex.Session, rate int, length, deadline time.Duration) {
	w.atRate(rate, length, func(i int) { w.useFree(s, i, deadline) })
}

// atRate starts rate calls a second, whether or not the earlier calls have returned.
func (w *world) atRate(rate int, length time.Duration, call func(i int)) {
	w.callers.Go(func() {
		for i := range rate * int(length/sec) {
			w.callers.Go(func() { call(i) })
			time.Sleep(sec / time.Duration(rate))
		}
	})
}

// each starts n calls at once.
func (w *world) each(n int, call func(i int)) {
	for i := range n {
		w.callers.Go(func() { call(i) })
	}
}

// loops starts n callers that repeat their call.
func (w *world) loops(n int, length time.Duration, call func(i int)) {
	end := time.Now().Add(length)
	w.each(n, func(i int) {
		for time.Now().Before(end) {
			call(i)
			time.Sleep(ms) // or a call that fails at once would stop virtual time
		}
	})
}
