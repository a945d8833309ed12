package suite

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

const wakeUpsFeature = "wake-ups"

// onlyPollsFormat is the message for a Waiter that polls instead of being woken by a Release.
const onlyPollsFormat = "a Waiter that only polls: a Release wakes nobody, and the waiter has the key %v later. " +
	"If the Release sends a notification, it does not arrive where Wait listens"

// waitWoken checks that a Release wakes a waiter, by comparing the hand-over time with the time of
// ordinary calls. It tries up to three rounds, in case the machine stalls.
func waitWoken(t *trial) {
	slowWrites := false
	for range 3 {
		hands, cycles, refusal := measureHandOvers(t)
		if usual := median(hands); t.seen.HandOver == 0 || usual < t.seen.HandOver {
			t.seen.HandOver = max(usual, 1) // at least 1 ns, since 0 means not measured
		}
		slow := hands[len(hands)-2] // second slowest: a polling waiter may be fast by luck
		slack := 10*refusal + handOverSlack
		if slow < slack {
			ruleOutPolling(t, slow)
			return
		}
		// Check whether slow disk writes explain the slow hand-over, which writes twice while a
		// refusal only reads. If so, hand-over times vary like write times, not by a poll interval.
		slowWrites = slowWrites || slow < 3*cycles[len(cycles)-2]+handOverSlack && slow-hands[0] < 3*(cycles[len(cycles)-1]-cycles[0])+slack
	}
	if slowWrites && !cannotWake(t) {
		t.notChecked("writes take so long that the time of a hand-over can't tell waking from polling")
	}
	why := fmt.Sprintf(onlyPollsFormat, t.seen.HandOver.Round(10*time.Microsecond))
	if t.h.Wakes {
		t.timingFatalf("%s", why)
	}
	t.end(report.Finding{Result: report.NotApplicable, Why: why, Lacks: wakeUpsFeature})
}

// cannotWake reports whether the backend is known to poll, since its cas.Store has no Watcher.
func cannotWake(t *trial) bool {
	store := storeOf(unrecorded(t.b))
	return store != nil && !storeImplements[cas.Watcher](store) && !t.h.Wakes
}

// ruleOutPolling ends the case if the quick hand-overs may be due to frequent polling. Timing can't
// tell fast polling from a wake-up, so it counts a waiter's requests if the harness can.
func ruleOutPolling(t *trial, handOver time.Duration) {
	t.Helper()
	countable := t.h.Faults.missing(needCutOff, t.h.Peer != nil) == report.Finding{}
	switch {
	case handOver < minPollInterval:
	case cannotWake(t):
		t.end(report.NotOffered(wakeUpsFeature))
	case countable:
		window := min(50*handOver, promptCallLimit)
		if !pollsOften(t, window) {
			return
		}
		if !t.h.Wakes {
			t.end(report.NotOffered(wakeUpsFeature))
		}
		t.notChecked(fmt.Sprintf("a waiter asks the store more than %d times in %v, so its polls alone explain the quick hand-over", maxWaiterAnswers, window.Round(time.Millisecond)))
	case !t.h.Wakes:
		t.end(t.h.wakesUnsetFinding("frequent polls may explain the quick hand-over"))
	}
}

// maxWaiterAnswers is how many replies a non-polling waiter may get in the time of 50 hand-overs.
const maxWaiterAnswers = 10

// pollsOften reports whether a blocked waiter gets more than maxWaiterAnswers answers in window.
func pollsOften(t *trial, window time.Duration) bool {
	t.Helper()
	t.key += "?"
	t.mustAcquire(t.b, t.newLease(longTTL))
	b := t.history.Record("victim", t.h.Peer(t.TB, unrecorded(t.b)))
	t.waiters.waitAndCancel(b) // lets the client open its connections
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	t.background.Go(func() {
		for ticket := ""; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			want := t.newLease(t.shortTTL)
			want.Ticket = ticket
			if hint, err := waiterOf(b).Wait(ctx, want); err == nil {
				ticket, want.Ticket = hint.Ticket, hint.Ticket
				_, _ = b.Acquire(ctx, want)
			}
		}
	})
	time.Sleep(briefWait)
	cut := t.h.Faults.CutOff(t.TB, unrecorded(b), maxWaiterAnswers)
	time.Sleep(window)
	return cut()
}

// measureHandOvers returns the sorted durations of several hand-overs and Acquire-Release cycles,
// and the median duration of a refusal. It releases at random times, so that a polling waiter can't
// be just in time for each release.
func measureHandOvers(t *trial) (hands, cycles []time.Duration, refusal time.Duration) {
	t.Helper()
	// Let a quorum's slowest node catch up. If that node lacks the holder's lease, it wakes the
	// waiter too early.
	settle := func() { time.Sleep(handOverSlack) }
	var refusals []time.Duration
	for range 7 {
		began := time.Now()
		held := t.mustAcquire(t.b, t.newLease(longTTL))
		grant := time.Since(began)
		settle()
		w := t.waiters.enqueue(t.peer, longTTL, 0)
		began = time.Now()
		t.wantErrHeld(t.b)
		refusals = append(refusals, time.Since(began))
		time.Sleep(rand.N(100 * time.Millisecond))
		began = time.Now()
		t.mustRelease(t.b, held)
		got := t.waiters.wantServed(w, wakeUpTimeout)
		hands = append(hands, time.Since(began))
		began = time.Now()
		t.mustRelease(t.peer, got)
		cycles = append(cycles, grant+time.Since(began))
		settle()
	}
	slices.Sort(hands)
	slices.Sort(cycles)
	return hands, cycles, median(refusals)
}
