package suite

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/layercheck"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// Release returns nil even if the key was already free. So only the Receipt in its context can tell
// a session that the store lost the key, and that another process may have held the lock.
var receiptChecks = []check{
	{"receipt/gone", lawErrors, "The receipt of a Release tells of a key that the store had lost, and never of one that the call has freed.", needNothing, receiptGone},
	{"receipt/lost-reply", lawRepetition, "The receipt of a Release whose reply was lost tells of no loss.", needLoseReply, receiptLostReply},
}

const (
	receiptsFeature = "receipts"
	falseLossText   = "its receipt says that the lease was gone, so Unlock reports a loss that has not happened"
)

func receiptGone(t *trial) {
	requireReceipts(t)
	if releaseReportsGone(t, t.mustAcquire(t.b, t.newLease(longTTL))) {
		t.Fatalf("Release by the holder: %s", falseLossText)
	}
	// Try ever longer pauses: a backend reports no loss if unsure, as after a retry or node lag.
	for pause := handOverSlack; pause < time.Second; pause *= 4 {
		t.key += "'"
		held := t.mustAcquire(t.b, t.newLease(longTTL))
		time.Sleep(pause)
		if t.tryRelease(t.peer, held) != nil { // a lease may be bound to its client
			t.mustRelease(t.b, held)
		}
		time.Sleep(pause)
		if releaseReportsGone(t, held) {
			t.seen.LostKey = "Unlock reports it if the store has lost the key"
			return
		}
	}
	if t.h.Peer == nil { // the client may remember that it has freed the key itself
		t.end(report.NeedsField("Harness.Peer"))
	}
	if storeOf(unrecorded(t.b)) != nil {
		endWithoutReceipts(t, "not offered unless the store returns cas.Conflict")
	}
	endWithoutReceipts(t, "not offered, or a layer sends each Release twice")
}

func receiptLostReply(t *trial) {
	requireReceipts(t)
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.faults.loseReply(t.b, held)
	if releaseReportsGone(t, held) {
		t.Fatalf("Release whose reply was lost: %s. Note no loss if the client library may have sent the request again", falseLossText)
	}
}

// releaseReportsGone releases held, and reports whether the Release's backend.Receipt says that the
// store had lost the key, although held is still valid.
func releaseReportsGone(t *trial, held backend.Lease) bool {
	ctx, r := backend.WithReceipt(t.ctx)
	_ = t.retryUnknown(func() error { return t.b.Release(ctx, held) }) // other cases judge errors
	return r.Gone() && time.Now().Before(held.Until())
}

// requireReceipts skips the case unless a backend.Receipt reaches the backend. If a layer drops the
// receipt, the report names that layer.
func requireReceipts(t *trial) {
	layer := unrecorded(t.b)
	if usesReceipt(t.ctx, layer, t.newLease(longTTL)) {
		return
	}
	for depth := 1; ; depth++ {
		outer, ok := layer.(interface{ Unwrap() backend.Backend })
		if !ok || outer.Unwrap() == nil {
			endWithoutReceipts(t, "not offered")
		}
		if usesReceipt(t.ctx, outer.Unwrap(), t.newLease(longTTL)) {
			endWithoutReceipts(t, fmt.Sprintf("hidden by layer %d from the outside (%T), which has to pass on the values of its context", depth, layer))
		}
		layer = outer.Unwrap()
	}
}

// usesReceipt reports whether b's Release uses the backend.Receipt in its context.
func usesReceipt(ctx context.Context, b backend.Backend, unused backend.Lease) bool {
	ctx, _ = backend.WithReceipt(ctx)
	for range 3 {
		if b.Release(ctx, unused) == nil {
			break
		}
	}
	return backend.BeginRelease(ctx) == backend.Receipt{}
}

func endWithoutReceipts(t *trial, why string) {
	t.seen.LostKey = why + ": " + layercheck.WithoutReceipt
	t.end(report.NotOffered(receiptsFeature))
}
