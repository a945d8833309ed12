package suite

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

var endingsChecks = []check{
	{"endings/nothing-stays", lawEndings, "What a client has started ends with it, however its calls ended.", needNothing, endingsNothingStays},
	{"endings/cut-off", lawEndings, "A client that is closed with requests in flight ends once they have arrived, and leaves no goroutine.", needHold, endingsCutOff},
}

// leakCheckClientCount is how many clients must leave the same goroutine behind for it to count as
// a leak. A goroutine that is started once, or kept in a shared pool, is not a leak.
const leakCheckClientCount = 4

func endingsNothingStays(t *trial) {
	var all []*shortLivedClient
	for range leakCheckClientCount {
		m := newShortLivedClient(t)
		all = append(all, m)
		m.run(func() { exerciseClient(t, m.b) })
		m.end()
	}
	wantNoLeaks(t, all)
}

// exerciseClient makes calls that succeed, fail and time out, and leaves one lease held.
func exerciseClient(t *trial, b backend.Backend) {
	t.Helper()
	t.mustRelease(b, t.mustAcquire(b, t.newLease(longTTL)))
	held := t.mustAcquire(b, t.newLease(longTTL))
	t.wantErrHeld(b)
	t.mustRenew(b, held)
	if waiterOf(b) != nil {
		t.waiters.waitAndCancel(b)
		w := t.waiters.enqueue(b, longTTL, 0)
		t.mustRelease(b, held)
		held = t.waiters.wantServed(w, wakeUpTimeout)
	}
	t.mustRelease(b, held)
	for _, d := range []time.Duration{0, rand.N(2 * time.Millisecond)} {
		for verb, call := range verbsOf(b) {
			other := t.newLease(longTTL)
			ctx, cancel := context.WithTimeout(t.ctx, d)
			_ = call(ctx, other)
			cancel()
			if verb != "Release" {
				t.undo(b, other)
			}
		}
	}
	t.key += "+"
	t.mustAcquire(b, t.newLease(longTTL))
}

// endingsCutOff checks that clients closed with requests in flight leak no goroutines. Closing may
// block until the requests arrive, since a client decides how long it waits for an answer.
func endingsCutOff(t *trial) {
	var all []*shortLivedClient
	var deliver []func()
	for range leakCheckClientCount {
		m := newShortLivedClient(t)
		all = append(all, m)
		m.run(func() {
			t.mustRelease(m.b, t.mustAcquire(m.b, t.newLease(longTTL)))
			d := t.faults.holdBack(m.b)
			deliver = append(deliver, d)
			t.faults.wantAllTimeOut(m.b, d)
		})
	}
	for _, m := range all {
		m.startClosing()
	}
	stall.Eventually(promptCallLimit, func() bool { return !slices.ContainsFunc(all, (*shortLivedClient).isClosing) })
	for _, d := range deliver {
		d()
	}
	for _, m := range all {
		m.end()
	}
	wantNoLeaks(t, all)
}
