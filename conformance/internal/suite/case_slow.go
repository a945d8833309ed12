package suite

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// slowChecks catch a backend that reads a lease's remaining time and writes it back. Such a backend
// shortens the lease by the latency of the read's reply.
var slowChecks = []check{
	{"slow/repeat", lawExclusion, "A repeated Acquire with a shorter term never shortens the lease, however slow its replies are.", needSlow | needExpiry, slowRepeat},
	{"slow/park", lawExclusion, "A Renew never shortens a park, however slow its replies are.", needSlow | needParker | needExpiry, slowPark},
}

func slowRepeat(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		held := t.terms.acquireShort(t.newLease(4 * term))
		again := held
		again.TTL = (held.TTL / 8).Truncate(time.Millisecond)
		withSlowReplies(t, held.TTL/8, func() {
			_, _ = t.b.Acquire(t.ctx, startingNow(again)) // may fail: the reply can arrive after this short TTL
		})
		t.terms.wantLockedUntil(held.Until(), term)
	})
}

func slowPark(t *trial) {
	t.terms.withShortLease(func(held backend.Lease, term time.Duration) {
		until := t.parks.mustPark(held, held.Until(), 4*term)
		withSlowReplies(t, term/2, func() { _ = t.b.Renew(t.ctx, startingNow(held)) })
		t.terms.wantLockedUntil(until, term)
	})
}

// withSlowReplies runs call, and delays each of its first few replies by the given duration.
func withSlowReplies(t *trial, by time.Duration, call func()) {
	restore := t.faults.start("each reply to the client is "+by.String()+" late", func(tb testing.TB, b backend.Backend) func() {
		return t.h.Faults.Slow(tb, b, by)
	}, t.b)
	returned := spawn(call)
	select {
	case <-returned:
	case <-time.After(7 * by / 2): // stop delaying, or a call with many requests uses up the TTL
	}
	restore()
	<-returned
}
