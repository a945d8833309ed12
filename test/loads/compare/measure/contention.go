package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// In the loads of this file, several processes contend for contendedKey during contentionTime.
const (
	contendedKey   = "contended"
	contentionTime = 10 * sec
)

// contender is a process that locks in a loop. The lengths of its work and its pauses vary at
// random by up to 20%.
type contender struct {
	work     time.Duration
	pause    time.Duration // the pause between calls
	deadline time.Duration // zero selects a deadline so long that no call should fail

	// excludedFromShare omits the process from the fairness metric. It is set for a process whose
	// deadline is so short that it can't expect to get the lock.
	excludedFromShare bool
}

// impatientCrowdLoad has three workers, and many processes that try briefly and then pause.
func impatientCrowdLoad(w *simulation) {
	w.network.setLatency(w.drawLatency(ms, 4*ms, 0.5))
	work := drawParam(w, "work", 15*ms, 40*ms)
	w.tally.addAvailableTime(contentionTime)
	for range 3 {
		startContender(w, w.newSession().Mutex(contendedKey).Hold, contender{work: work})
	}
	c := contender{work: work, excludedFromShare: true}
	c.deadline = drawParam(w, "deadline", 8*ms, 50*ms)
	c.pause = drawParam(w, "pause", 100*ms, 250*ms)
	for range drawParam(w, "processes", 12, 25) {
		startContender(w, w.newSession().Mutex(contendedKey).Hold, c)
	}
}

// tightLoopLoad has a process whose deadline is shorter than the wait in the queue, and which
// retries almost at once.
func tightLoopLoad(w *simulation) { loopAmongWorkers(w, drawShortPause(w)) }

// pausingLoopLoad has a process whose deadline is shorter than the wait in the queue, and which
// backs off before it retries.
func pausingLoopLoad(w *simulation) { loopAmongWorkers(w, drawLongPause(w)) }

func drawShortPause(w *simulation) time.Duration { return drawParam(w, "pause", ms/10, 20*ms) }
func drawLongPause(w *simulation) time.Duration  { return drawParam(w, "pause", 40*ms, 250*ms) }

func loopAmongWorkers(w *simulation, pause time.Duration) {
	w.network.setLatency(w.drawLatency(ms, 10*ms, 0.5))
	work := drawParam(w, "work", 40*ms, 80*ms)
	w.tally.addAvailableTime(contentionTime)
	for range drawParam(w, "workers", 4, 7) {
		startContender(w, w.newSession().Mutex(contendedKey).Hold, contender{work: work})
	}
	loop := contender{work: work, pause: pause, deadline: drawParam(w, "deadline", 50*ms, 120*ms)}
	startContender(w, w.newSession().Mutex(contendedKey).Hold, loop)
}

// semaphoreLoad has workers that share a semaphore of two slots, and one process with a short
// deadline that retries almost at once.
func semaphoreLoad(w *simulation) {
	const slots = 2
	start := func(c contender) {
		sem := w.newSession().Semaphore(contendedKey, slots)
		startContender(w, func(ctx context.Context) (*mutex.Holds, error) { return sem.Acquire(ctx, 1) }, c)
	}
	w.network.setLatency(w.drawLatency(ms, 5*ms, 0.5))
	work := drawParam(w, "work", 100*ms, 200*ms)
	w.tally.addAvailableTime(slots * contentionTime)
	for range drawParam(w, "workers", 5, 8) {
		start(contender{work: work})
	}
	start(contender{work: work, pause: drawShortPause(w), deadline: drawParam(w, "deadline", 80*ms, 150*ms)})
}

// retryingWriterLoad has readers that overlap, and a writer whose deadline is shorter than a read.
func retryingWriterLoad(w *simulation) { writeAmongReaders(w, drawShortPause(w)) }

// writerWithBackoffLoad is like retryingWriterLoad, but the writer backs off between its calls.
func writerWithBackoffLoad(w *simulation) { writeAmongReaders(w, drawLongPause(w)) }

func writeAmongReaders(w *simulation, pause time.Duration) {
	w.network.setLatency(w.drawLatency(ms, 8*ms, 0.5))
	read := drawParam(w, "read", 150*ms, 400*ms)
	for range drawParam(w, "readers", 3, 8) {
		startContender(w, w.newSession().RWMutex(contendedKey).RHold, contender{work: read})
	}
	writer := contender{work: 10 * ms, pause: pause, deadline: drawParam(w, "deadline", 60*ms, 150*ms)}
	startContender(w, w.newSession().RWMutex(contendedKey).Hold, writer)
}

// longReadLoad has one reader that never unlocks, and a writer that keeps timing out. Short reads
// should succeed while the writer backs off.
func longReadLoad(w *simulation) {
	w.network.setLatency(w.drawLatency(ms, 8*ms, 0.5))
	w.tally.trackUntilEnd(must(w.newSession().RWMutex(contendedKey).RHold(context.Background())))
	writer := contender{work: ms, excludedFromShare: true}
	writer.deadline = drawParam(w, "deadline", 250*ms, 800*ms)
	writer.pause = drawParam(w, "pause", 130*ms, 220*ms)
	startContender(w, w.newSession().RWMutex(contendedKey).Hold, writer)

	service := w.newSession().RWMutex(contendedKey)
	w.startAtRate(drawParam(w, "rate", 5, 30), contentionTime, func(int) { w.tally.recordCall(withLock(service.RHold, 2*sec, workBriefly)) })
}

// startContender starts a goroutine that locks, works and pauses in a loop, as c describes.
func startContender[H hold](w *simulation, lock func(context.Context) (H, error), c contender) {
	random := w.newRandom()
	about := func(d time.Duration) time.Duration {
		return time.Duration(float64(d) * (0.8 + 0.4*random.Float64()))
	}
	end := time.Now().Add(contentionTime)
	turns := 0
	work := func(h hold) {
		left := time.Until(end)
		if left <= 0 {
			return // the contention is over, so don't count this hold
		}
		length := min(about(c.work), left)
		time.Sleep(length)
		turns++
		w.tally.addUsedTime(length)
		w.tally.recordHold(h)
	}
	w.callers.Go(func() {
		for time.Now().Before(end) {
			// Always sleep a little. Otherwise a call that fails at once would make this loop spin,
			// and virtual time would never advance.
			time.Sleep(about(c.pause) + time.Microsecond)
			if c.deadline == 0 {
				w.tally.recordCall(withLock(lock, contentionTime/2, work))
			} else {
				_ = withLock(lock, c.deadline, work)
			}
		}
		if !c.excludedFromShare {
			w.tally.recordAcquisitionCount(turns)
		}
	})
}
