package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

var transferChecks = []check{
	{"transfer/holder", lawOwnership, "A Transfer gives the key to another owner with a larger token, and every call of the previous owner fails.", needTransferrer, transferHolder},
	{"transfer/once", lawRepetition, "A Transfer sent twice has the effect of one, and no other Transfer of the same lease succeeds.", needTransferrer, transferOnce},
}

func mustTransfer(t *trial, from, to backend.Lease) backend.Lease {
	t.Helper()
	got, err := tryTransfer(t, from, to)
	t.wantGranted("Transfer by a caller that knows the owner", err)
	return got
}

func transferHolder(t *trial) {
	want := t.newLease(longTTL)
	held := t.mustAcquire(t.b, want)
	next := mustTransfer(t, held, t.newLease(longTTL))
	t.wantLaterToken(next.Token, held.Token)
	t.wantErrLost("Renew by the previous holder", func() error { return t.b.Renew(t.ctx, held) })
	t.wantError("Acquire by the previous holder", errorOf(t.tryAcquire(t.b, want)), backend.ErrHeld)
	t.wantHeldThenRelease(t.peer, next)
	t.wantError("Acquire by the previous holder, when the key is free", errorOf(t.tryAcquire(t.b, want)), backend.ErrHeld)

	// Test Release last: a store that bars released owners would pass the checks above anyway.
	held = t.mustAcquire(t.b, t.newLease(longTTL))
	next = mustTransfer(t, held, t.newLease(longTTL))
	t.wantReleaseLost("by the previous holder", t.b, held)
	t.wantHeldThenFree(t.peer, next)
}

func transferOnce(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	to := t.newLease(longTTL)
	first := mustTransfer(t, held, to)
	if again := mustTransfer(t, held, to); again.Token != first.Token {
		t.Errorf("the second call gives token %d, want %d as the first", again.Token, first.Token)
	}
	t.wantError("another Transfer of the same lease", errorOf(tryTransfer(t, held, t.newLease(longTTL))), backend.ErrLost)
	t.mustRenew(t.peer, first)
	t.mustRelease(t.peer, first)
	time.Sleep(time.Millisecond)
	t.wantError("a late copy of the call, after the Release", errorOf(tryTransfer(t, held, to)), backend.ErrLost)
	t.wantKeyFree()
}
