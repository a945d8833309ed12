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

// polls describes a Waiter that no Release wakes.
const polls = "a Waiter that only polls: a Release wakes nobody, and the waiter has the key %v later. " +
	"If the Release sends a notification, it does not arrive where Wait listens"

// waitWoken measures how long after the start of a Release the waiter has the key, and what calls
// take meanwhile. If the machine stalls, one of three rounds is still quick.
func waitWoken(t *trial) {
	slowWrites := false
	for range 3 {
		hands, cycles, refusal := handOvers(t)
		if median := hands[len(hands)/2]; t.seen.HandOver == 0 || median < t.seen.HandOver {
			t.seen.HandOver = max(median, 1) // in a bubble it takes no time
		}
		slow := hands[len(hands)-2] // a poll is just in time now and then
		slack := 10*refusal + quick
		if slow < slack {
			notByPolling(t, slow)
			return
		}
		// A hand-over writes twice, and may wait for a disk where a refusal only reads. It then varies as
		// the writes do, whereas a poller's varies by the interval between its polls.
		slowWrites = slowWrites || slow < 3*cycles[len(cycles)-2]+quick && slow-hands[0] < 3*(cycles[len(cycles)-1]-cycles[0])+slack
	}
	if slowWrites {
		t.notChecked("writes take so long that the time of a hand-over can't tell waking from polling")
	}
	why := fmt.Sprintf(polls, t.seen.HandOver.Round(10*time.Microsecond))
	if t.h.Wakes {
		t.Fatalf("%s", why)
	}
	t.end(report.Finding{Result: report.NotApplicable, Why: why, Lacks: wakeUpsFeature})
}

// notByPolling gives no credit for quick hand-overs that frequent polls may explain. Their times
// can't show that, but the number of a waiter's requests can.
func notByPolling(t *trial, handOver time.Duration) {
	t.Helper()
	countable := t.h.Faults.missing(cutting, t.h.Peer != nil) == report.Finding{}
	store := storeOf(raw(t.b))
	switch {
	case handOver < instant:
	case store != nil && !has[cas.Watcher](store) && !t.h.Wakes:
		t.end(report.NotOffered(wakeUpsFeature))
	case countable:
		if window := min(50*handOver, soon); asksOften(t, window) {
			t.notChecked(fmt.Sprintf("a waiter asks the store more than %d times in %v, so its polls alone explain the quick hand-over", fewPolls, window.Round(time.Millisecond)))
		}
	case !t.h.Wakes:
		t.end(needsWakes("frequent polls may explain the quick hand-over"))
	}
}

// fewPolls is how many answers a waiter that is woken needs at most in the time of 50 hand-overs.
const fewPolls = 10

// asksOften reports whether a waiter for a held key gets more than fewPolls answers in a time.
func asksOften(t *trial, window time.Duration) bool {
	t.Helper()
	t.key += "?"
	t.acquire(t.b, t.lease(long))
	b := t.history.Record("victim", t.h.Peer(t.TB, raw(t.b)))
	t.waiters.cancelled(b) // it makes its connections
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	t.background.Go(func() {
		for ticket := ""; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			want := t.lease(t.short)
			want.Ticket = ticket
			if hint, err := waiterOf(b).Wait(ctx, want); err == nil {
				ticket, want.Ticket = hint.Ticket, hint.Ticket
				_, _ = b.Acquire(ctx, want)
			}
		}
	})
	time.Sleep(briefly)
	cut := t.h.Faults.CutOff(t.TB, raw(b), fewPolls)
	time.Sleep(window)
	return cut()
}

// handOvers returns the times of some hand-overs and of as many cycles of Acquire and Release, the
// quickest first, and the usual time of a refusal. The Releases come at random, or a poll might be
// just in time for each.
func handOvers(t *trial) (hands, cycles []time.Duration, refusal time.Duration) {
	t.Helper()
	// A quorum answers before its last node has. If the holder misses that node, it wakes the waiter too early.
	settle := func() { time.Sleep(quick) }
	var refusals []time.Duration
	for range 7 {
		began := time.Now()
		held := t.acquire(t.b, t.lease(long))
		grant := time.Since(began)
		settle()
		w := t.waiters.queue(t.peer, long, 0)
		began = time.Now()
		t.refused(t.b)
		refusals = append(refusals, time.Since(began))
		time.Sleep(rand.N(100 * time.Millisecond))
		began = time.Now()
		t.release(t.b, held)
		got := t.waiters.served(w, waitLimit)
		hands = append(hands, time.Since(began))
		began = time.Now()
		t.release(t.peer, got)
		cycles = append(cycles, grant+time.Since(began))
		settle()
	}
	slices.Sort(hands)
	slices.Sort(refusals)
	slices.Sort(cycles)
	return hands, cycles, refusals[len(refusals)/2]
}
