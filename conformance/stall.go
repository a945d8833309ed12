package conformance

import (
	"sync"
	"time"
)

// A stall of the machine can make a sound backend miss any limit. So each trial watches for stalls,
// and a failure that follows one counts only if the case keeps failing.
const (
	maxTrials = 3

	// minorStall is the shortest stall that leads to another trial: the shortest limit of any case.
	minorStall = briefly

	// majorStall is the shortest stall that may explain a failure in every trial. The cases allow
	// several times as much for whatever has to happen, so a machine that is only busy hides no fault.
	majorStall = time.Second
)

// excuse is what becomes of a trial's failure.
type excuse int

const (
	noExcuse        excuse = iota // the rule is broken
	repeatCase                    // the case gets another trial
	stalledTooOften               // the case is not checked
	timeIsUp                      // the case is not checked
)

// excuseFor judges a failure in the nth trial of a case, from 1. stall is the longest stall of this
// trial, and earlier that of the trials before it.
func excuseFor(n int, stall, earlier time.Duration) excuse {
	switch {
	case stall < minorStall:
		return noExcuse
	case n < maxTrials:
		return repeatCase
	case max(stall, earlier) >= majorStall:
		return stalledTooOften
	}
	return noExcuse
}

// watchStalls measures how late a goroutine is woken, until stop is called. longest includes a stall
// that has only just ended, since the caller may be woken before the watcher.
func watchStalls() (longest func() time.Duration, stop func()) {
	const interval = 10 * time.Millisecond
	var (
		mu      sync.Mutex
		last    = time.Now()
		worst   time.Duration
		stopped bool
	)
	longest = func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); !stopped {
			worst, last = max(worst, now.Sub(last)-interval), now
		}
		return worst
	}
	done := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				longest()
			case <-done:
				return
			}
		}
	})
	return longest, func() {
		close(done)
		watcher.Wait()
		mu.Lock()
		defer mu.Unlock()
		stopped = true
	}
}
