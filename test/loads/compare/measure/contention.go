package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// In the loads of this file, several processes want one key for this long.
const (
	contendedKey = "contended"
	contendFor   = 10 * sec
)

// contender is a process that locks in a loop. Its work and its pauses vary by a fifth.
type contender struct {
	work     time.Duration
	pause    time.Duration // after each call
	deadline time.Duration // zero: so long that no call should fail
	casual   bool          // it waits too briefly to expect a turn, and has no share
}

// crowd has three workers, and many processes that try briefly and then pause.
func crowd(w *world) {
	w.network.set(w.drawLatency(ms, 4*ms, 0.5))
	work := draw(w, "work", 15*ms, 40*ms)
	w.tally.offered(contendFor)
	for range 3 {
		contend(w, w.process().Mutex(contendedKey).Hold, contender{work: work})
	}
	c := contender{work: work, casual: true}
	c.deadline = draw(w, "deadline", 8*ms, 50*ms)
	c.pause = draw(w, "pause", 100*ms, 250*ms)
	for range draw(w, "processes", 12, 25) {
		contend(w, w.process().Mutex(contendedKey).Hold, c)
	}
}

// tightLoop has a process whose deadline is shorter than the queue, and which comes straight back.
func tightLoop(w *world) { loopAmongWorkers(w, drawShortPause(w)) }

// pausingLoop has such a process back off between its calls.
func pausingLoop(w *world) { loopAmongWorkers(w, drawLongPause(w)) }

func drawShortPause(w *world) time.Duration { return draw(w, "pause", ms/10, 20*ms) }
func drawLongPause(w *world) time.Duration  { return draw(w, "pause", 40*ms, 250*ms) }

func loopAmongWorkers(w *world, pause time.Duration) {
	w.network.set(w.drawLatency(ms, 10*ms, 0.5))
	work := draw(w, "work", 40*ms, 80*ms)
	w.tally.offered(contendFor)
	for range draw(w, "workers", 4, 7) {
		contend(w, w.process().Mutex(contendedKey).Hold, contender{work: work})
	}
	loop := contender{work: work, pause: pause, deadline: draw(w, "deadline", 50*ms, 120*ms)}
	contend(w, w.process().Mutex(contendedKey).Hold, loop)
}

// semaphore is tightLoop for one of two slots.
func semaphore(w *world) {
	const slots = 2
	start := func(c contender) {
		sem := w.process().Semaphore(contendedKey, slots)
		contend(w, func(ctx context.Context) (*mutex.Holds, error) { return sem.Acquire(ctx, 1) }, c)
	}
	w.network.set(w.drawLatency(ms, 5*ms, 0.5))
	work := draw(w, "work", 100*ms, 200*ms)
	w.tally.offered(slots * contendFor)
	for range draw(w, "workers", 5, 8) {
		start(contender{work: work})
	}
	start(contender{work: work, pause: drawShortPause(w), deadline: draw(w, "deadline", 80*ms, 150*ms)})
}

// tightWriter has readers that overlap, and a writer whose deadline is shorter than a read.
func tightWriter(w *world) { writeAmongReaders(w, drawShortPause(w)) }

// pausingWriter has that writer back off between its calls.
func pausingWriter(w *world) { writeAmongReaders(w, drawLongPause(w)) }

func writeAmongReaders(w *world, pause time.Duration) {
	w.network.set(w.drawLatency(ms, 8*ms, 0.5))
	read := draw(w, "read", 150*ms, 400*ms)
	for range draw(w, "readers", 3, 8) {
		contend(w, w.process().RWMutex(contendedKey).RHold, contender{work: read})
	}
	writer := contender{work: 10 * ms, pause: pause, deadline: draw(w, "deadline", 60*ms, 150*ms)}
	contend(w, w.process().RWMutex(contendedKey).Hold, writer)
}

// longRead has a writer that waits in vain for one reader, and backs off so that short reads can pass.
func longRead(w *world) {
	w.network.set(w.drawLatency(ms, 8*ms, 0.5))
	w.tally.keep(must(w.process().RWMutex(contendedKey).RHold(context.Background())))
	writer := contender{work: ms, casual: true}
	writer.deadline = draw(w, "deadline", 250*ms, 800*ms)
	writer.pause = draw(w, "pause", 130*ms, 220*ms)
	contend(w, w.process().RWMutex(contendedKey).Hold, writer)

	service := w.process().RWMutex(contendedKey)
	w.atRate(draw(w, "rate", 5, 30), contendFor, func(int) { w.tally.called(use(service.RHold, 2*sec, briefly)) })
}

// contend starts the loop of c.
func contend[H hold](w *world, lock func(context.Context) (H, error), c contender) {
	random := w.newRandom()
	about := func(d time.Duration) time.Duration {
		return time.Duration(float64(d) * (0.8 + 0.4*random.Float64()))
	}
	end := time.Now().Add(contendFor)
	turns := 0
	work := func(h hold) {
		left := time.Until(end)
		if left <= 0 {
			return // the rivals have left, so this turn proves nothing
		}
		length := min(about(c.work), left)
		time.Sleep(length)
		turns++
		w.tally.used(length)
		w.tally.held(h)
	}
	w.callers.Go(func() {
		for time.Now().Before(end) {
			time.Sleep(about(c.pause) + time.Microsecond) // or a call that fails at once would stop virtual time
			if c.deadline == 0 {
				w.tally.called(use(lock, contendFor/2, work))
			} else {
				_ = use(lock, c.deadline, work)
			}
		}
		if !c.casual {
			w.tally.finished(turns)
		}
	})
}
