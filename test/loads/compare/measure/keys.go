package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// In the loads of this file, one process uses many keys. The first group of loads never overloads
// the store.

// steadyLoad locks free keys at a constant rate, on a store with a high and uneven latency.
func steadyLoad(w *simulation) {
	s := w.newHolder(20)
	l := w.drawLatency(100*ms, 400*ms, 1)
	w.network.setLatency(l)
	w.useFreeKeysAtRate(s, drawParam(w, "rate", 80, 250), 8*sec, drawParam(w, "deadline", 6*l.median, 16*l.median))
}

// busyLoad is like steadyLoad, but has hundreds of calls in flight, on a store with an even
// latency.
func busyLoad(w *simulation) {
	s := w.newHolder(20)
	w.network.setLatency(w.drawLatency(200*ms, 500*ms, 0.1))
	w.useFreeKeysAtRate(s, drawParam(w, "rate", 600, 1000), 8*sec, 3*sec)
}

// slowdownLoad holds many locks while the store becomes slow.
func slowdownLoad(w *simulation) {
	w.newHolder(drawParam(w, "locks", 300, 800))
	w.network.setLatency(w.drawLatency(150*ms, 600*ms, 1))
	time.Sleep(20 * sec)
}

// slowSpellLoad holds many locks and takes new ones. For a while, the store is so slow that the
// session considers its renewals late.
func slowSpellLoad(w *simulation) {
	s := w.newHolder(drawParam(w, "locks", 400, 1000))
	usual := latency{median: 20 * ms, spread: 0.1}
	slow := latency{median: drawParam(w, "spell", 600*ms, 800*ms), spread: usual.spread}
	w.network.setLatency(usual)
	time.AfterFunc(2*sec, func() { w.network.setLatency(slow) })
	time.AfterFunc(14*sec, func() { w.network.setLatency(usual) })
	w.useFreeKeysAtRate(s, drawParam(w, "rate", 50, 150), 16*sec, 3*sec)
}

// hiccupLoad locks free keys at a constant rate. For a while, the answers are slow.
func hiccupLoad(w *simulation) {
	s := w.newHolder(20)
	usual := w.drawLatency(100*ms, 200*ms, 0.3)
	deadline := drawParam(w, "deadline", sec, 2*sec)
	slow := latency{median: drawParam(w, "hiccup", deadline/3, deadline), spread: usual.spread}
	w.network.setLatency(usual)
	time.AfterFunc(sec/2, func() { w.network.setLatency(slow) })
	time.AfterFunc(sec/2+drawParam(w, "length", sec, 3*sec), func() { w.network.setLatency(usual) })
	w.useFreeKeysAtRate(s, drawParam(w, "rate", 200, 400), 8*sec, deadline)
}

// burstLoad locks many free keys at once.
func burstLoad(w *simulation) {
	s := w.newHolder(1)
	w.network.setLatency(w.drawLatency(50*ms, 300*ms, 0.5))
	deadline := drawParam(w, "deadline", sec, 3*sec)
	w.startAtOnce(drawParam(w, "calls", 400, 1200), func(i int) { w.useFreeKey(s, i, deadline) })
}

// slowWritesLoad locks free keys at a constant rate, on a store that reads much faster than it
// writes.
func slowWritesLoad(w *simulation) {
	s := w.newHolder(20)
	w.network.setLatency(w.drawLatency(20*ms, 40*ms, 0.2))
	w.network.slowDown(drawParam(w, "write", 150*ms, 250*ms), func(r request) bool { return r.writes })
	w.useFreeKeysAtRate(s, drawParam(w, "rate", 250, 350), 15*sec, 3*sec)
}

// slowKeysLoad holds many locks while the requests for half of them become slow, as on slow shards.
func slowKeysLoad(w *simulation) {
	w.newHolder(drawParam(w, "locks", 800, 1200))
	isEven := func(r request) bool { return strings.ContainsAny(r.key[len(r.key)-1:], "02468") }
	w.network.slowDown(drawParam(w, "delay", 400*ms, 600*ms), isEven)
	time.Sleep(20 * sec)
}

// silentKeysLoad locks free keys while calls for other keys get no answer. The unanswered calls are
// not counted.
func silentKeysLoad(w *simulation) { lockWhileOtherCallsHang(w, 20, 150) }

// hangingCallsLoad is like silentKeysLoad, but most of the calls get no answer.
func hangingCallsLoad(w *simulation) { lockWhileOtherCallsHang(w, 110, 200) }

func lockWhileOtherCallsHang(w *simulation, leastRate, mostRate int) {
	const length = 6 * sec
	s := w.newHolder(20)
	w.network.setLatency(w.drawLatency(5*ms, 50*ms, 0.5))
	w.startAtRate(drawParam(w, "silent", leastRate, mostRate), length, func(i int) {
		_ = withLock(s.Mutex(fmt.Sprint(silentPrefix, i)).Hold, 3*sec, workBriefly)
	})
	w.useFreeKeysAtRate(s, drawParam(w, "rate", 20, 100), length, sec)
}

// waitersGiveUpLoad has many waiters give up at once. Soon afterwards their keys are unlocked, and
// another process wants them.
func waitersGiveUpLoad(w *simulation) {
	const waitFor = 4 * sec
	s := w.newHolder(10)
	taken := w.lockKeysInOtherProcess(drawParam(w, "waiters", 200, 600))
	next := w.newLowLatencySession()
	w.network.setLatency(w.drawLatency(10*ms, 150*ms, 0.5))
	unlockAfter := drawParam(w, "unlock", 100*ms, sec)
	w.startAtOnce(len(taken), func(i int) {
		key := taken[i].Key()
		_ = withLock(s.Mutex(key).Hold, waitFor, workBriefly)
		time.Sleep(unlockAfter)
		_ = taken[i].Unlock(context.Background())
		w.tally.recordCall(withLock(next.Mutex(key).Hold, sec/2, workBriefly))
	})
}

// The remaining loads ask for more than the store can serve.

// waitersLoad has many callers that wait for held keys, give up, and try again.
func waitersLoad(w *simulation) {
	s, capacity := w.newHolderOnLimitedStore()
	taken := w.lockKeysInOtherProcess(drawParam(w, "waiters", 2*capacity, 5*capacity))
	deadline := drawParam(w, "deadline", 2*sec, 8*sec)
	w.startLoops(len(taken), 20*sec, func(i int) { _ = withLock(s.Mutex(taken[i].Key()).Hold, deadline, workBriefly) })
}

// workersLoad has many callers that each lock a free key of their own, again and again.
func workersLoad(w *simulation) {
	s, capacity := w.newHolderOnLimitedStore()
	deadline := drawParam(w, "deadline", 4*sec, 10*sec)
	w.startLoops(drawParam(w, "workers", capacity/2, 2*capacity), 12*sec, func(i int) { w.useFreeKey(s, i, deadline) })
}

// floodLoad locks free keys at a constant rate. Locking and unlocking a key takes at least two
// requests, so even half the store's capacity in keys per second saturates it.
func floodLoad(w *simulation) {
	s, capacity := w.newHolderOnLimitedStore()
	w.useFreeKeysAtRate(s, drawParam(w, "rate", capacity/2, 3*capacity/2), 10*sec, drawParam(w, "deadline", sec, 3*sec))
}

// stallLoad is like floodLoad, but for a moment the store's answers take seconds.
func stallLoad(w *simulation) {
	floodLoad(w)
	time.Sleep(drawParam(w, "begin", sec/2, 3*sec))
	w.network.slowDown(drawParam(w, "stall", sec, 3*sec), func(request) bool { return true })
	time.Sleep(100 * ms)
	w.network.slowDown(0, nil)
}

// tooManyLocksLoad asks for more locks than it can renew, and keeps what it gets.
func tooManyLocksLoad(w *simulation) {
	s, capacity := w.newHolderOnLimitedStore()
	ctx, cancel := context.WithTimeout(context.Background(), 25*sec)
	defer cancel()
	w.startAtOnce(drawParam(w, "locks", 4*capacity, 10*capacity), func(i int) {
		h, err := s.Mutex(fmt.Sprint("shard/", i)).Hold(ctx)
		w.tally.recordCall(err)
		if err == nil {
			w.tally.trackUntilEnd(h)
		}
	})
	<-ctx.Done()
}

// newHolder returns a session that holds n locks. The tally records whether any of them is lost
// before the run ends.
func (w *simulation) newHolder(n int) *mutex.Session {
	s := w.newSession()
	for i := range n {
		w.tally.trackUntilEnd(must(s.Mutex(fmt.Sprint("own/", i)).Hold(context.Background())))
	}
	return s
}

// newHolderOnLimitedStore limits the store's capacity. It returns a session that holds some locks,
// and the number of requests that the store serves in a second.
func (w *simulation) newHolderOnLimitedStore() (s *mutex.Session, capacity int) {
	const roundTrip = 20 * ms
	w.network.connectionsPerLink = drawParam(w, "connections", 2, 5)
	w.network.setLatency(latency{median: roundTrip, spread: 0.2})
	return w.newHolder(10), w.network.connectionsPerLink * int(sec/roundTrip)
}

// lockKeysInOtherProcess has another process lock n keys.
func (w *simulation) lockKeysInOtherProcess(n int) []*mutex.Hold {
	rival := w.newLowLatencySession()
	holds := make([]*mutex.Hold, n)
	for i := range holds {
		m := rival.Mutex(fmt.Sprint("taken/", i)).With(mutex.LockOptions{TTL: time.Hour})
		holds[i] = must(m.Hold(context.Background()))
	}
	return holds
}

func (w *simulation) useFreeKey(s *mutex.Session, i int, deadline time.Duration) {
	w.tally.recordCall(withLock(s.Mutex(fmt.Sprint("free/", i)).Hold, deadline, workBriefly))
}

// useFreeKeysAtRate locks and unlocks free keys, at the given number of keys per second.
func (w *simulation) useFreeKeysAtRate(s *mutex.Session, rate int, length, deadline time.Duration) {
	w.startAtRate(rate, length, func(i int) { w.useFreeKey(s, i, deadline) })
}

// startAtRate starts rate calls a second, whether or not the earlier calls have returned.
func (w *simulation) startAtRate(rate int, length time.Duration, call func(i int)) {
	w.callers.Go(func() {
		for i := range rate * int(length/sec) {
			w.callers.Go(func() { call(i) })
			time.Sleep(sec / time.Duration(rate))
		}
	})
}

// startAtOnce starts n calls at once.
func (w *simulation) startAtOnce(n int, call func(i int)) {
	for i := range n {
		w.callers.Go(func() { call(i) })
	}
}

// startLoops starts n callers that repeat their call.
func (w *simulation) startLoops(n int, length time.Duration, call func(i int)) {
	end := time.Now().Add(length)
	w.startAtOnce(n, func(i int) {
		for time.Now().Before(end) {
			call(i)
			// Pause, since otherwise a call that fails at once would make this loop spin, and
			// virtual time would never advance.
			time.Sleep(ms)
		}
	})
}
