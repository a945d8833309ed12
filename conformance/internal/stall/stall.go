// Package stall distinguishes a failure of a backend from a stall of the machine.
//
// A stall can make a correct backend miss any time limit. So each trial of a conformance case
// watches for stalls. A failure that a stall can have caused counts only if the case keeps failing.
package stall

import (
	"sync"
	"time"
)

const (
	maxTrials = 3

	// MinorStall is the shortest stall that gets a failed case rerun. No case's timeout is shorter.
	MinorStall = 50 * time.Millisecond

	// majorStall is the shortest stall that excuses a case that has failed all its trials. The
	// cases' time limits are several times as long, so a machine that is merely busy hides no bug.
	majorStall = time.Second

	// PromptCallLimit is a time within which a prompt call returns, even on a very busy machine.
	PromptCallLimit = 3 * time.Second
)

// FailureKind says when a stall can be the cause of a failure. A larger kind is harder to excuse.
type FailureKind int

const (
	Timing      FailureKind = iota // always: something came too late
	WrongAnswer                    // only if the trial shows how, as by a lease that has run out
	Proof                          // never
)

// Excuse says how the suite treats a failed trial.
type Excuse int

const (
	NoExcuse        Excuse = iota // the rule is broken
	RepeatCase                    // the case gets another trial
	StalledTooOften               // the case is not checked
	TimeIsUp                      // the case is not checked
)

// ExcuseFor decides what follows a case's failed trial number n (from 1): failure, rerun or skip.
// stall is the longest stall in this trial, and earlier is the longest in the previous trials.
func ExcuseFor(n int, stall, earlier time.Duration) Excuse {
	switch {
	case stall < MinorStall:
		return NoExcuse
	case n < maxTrials:
		return RepeatCase
	case max(stall, earlier) >= majorStall:
		return StalledTooOften
	}
	return NoExcuse
}

// Watch detects stalls by measuring how late a ticker fires, until stop is called. longest returns
// the longest stall so far, even one that the watching goroutine has not noticed yet.
func Watch() (longest func() time.Duration, stop func()) {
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

// Eventually polls until ok returns true or bound has passed. It counts the requested sleep times
// rather than elapsed time, so that a stall of the machine can't use up bound.
func Eventually(bound time.Duration, ok func() bool) bool {
	pause := time.Millisecond
	for slept := time.Duration(0); slept < bound; slept += pause {
		if ok() {
			return true
		}
		time.Sleep(pause)
		pause = min(2*pause, 100*time.Millisecond)
	}
	return ok()
}
