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
	{"endings/nothing-stays", 14, "What a client has started ends with it, however its calls ended.", 0, endingsNothingStays},
	{"endings/cut-off", 14, "A client that is closed with requests in flight ends once they have arrived, and leaves no goroutine.", holding, endingsCutOff},
}

// leakClients is how many clients have to leave the same goroutine behind before that counts as a
// leak. A goroutine that is started once, or kept in a shared pool, is none.
const leakClients = 4

func endingsNothingStays(t *trial) {
	var all []*shortLived
	for range leakClients {
		m := newShortLived(t)
		all = append(all, m)
		m.run(func() { exercise(t, m.b) })
		m.end()
	}
	noLeaks(t, all)
}

// exercise makes each kind of call end in each way that a caller can cause, and leaves the client
// with a lease.
func exercise(t *trial, b backend.Backend) {
	t.Helper()
	t.release(b, t.acquire(b, t.lease(long)))
	held := t.acquire(b, t.lease(long))
	t.refused(b)
	t.renew(b, held)
	if waiterOf(b) != nil {
		t.waiters.cancelled(b)
		w := t.waiters.queue(b, long, 0)
		t.release(b, held)
		held = t.waiters.served(w, waitLimit)
	}
	t.release(b, held)
	for _, d := range []time.Duration{0, rand.N(2 * time.Millisecond)} {
		for verb, call := range verbsOf(b) {
			other := t.lease(long)
			ctx, cancel := context.WithTimeout(t.ctx, d)
			_ = call(ctx, other)
			cancel()
			if verb != "Release" {
				t.undo(b, other)
			}
		}
	}
	t.key += "+"
	t.acquire(b, t.lease(long))
}

// endingsCutOff ends clients that have requests in flight. It does not demand that they end before
// those arrive, since a client decides how long it waits for an answer.
func endingsCutOff(t *trial) {
	var all []*shortLived
	var deliver []func()
	for range leakClients {
		m := newShortLived(t)
		all = append(all, m)
		m.run(func() {
			t.release(m.b, t.acquire(m.b, t.lease(long)))
			d := t.faults.holdBack(m.b)
			deliver = append(deliver, d)
			t.faults.unanswered(m.b, d)
		})
	}
	for _, m := range all {
		m.beginEnd()
	}
	stall.Eventually(soon, func() bool { return !slices.ContainsFunc(all, (*shortLived).isEnding) })
	for _, d := range deliver {
		d()
	}
	for _, m := range all {
		m.end()
	}
	noLeaks(t, all)
}
