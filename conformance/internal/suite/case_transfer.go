package suite

import (
	"errors"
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
	if err != nil {
		t.Fatalf("Transfer by a caller that knows the owner: %v, want a grant", err)
	}
	return got
}

func transferHolder(t *trial) {
	want := t.newLease(longTTL)
	held := t.mustAcquire(t.b, want)
	next := mustTransfer(t, held, t.newLease(longTTL))
	t.wantLaterToken(next.Token, held.Token)
	t.wantErrLost("Renew by the previous holder", func() error { return t.b.Renew(t.ctx, held) })
	if _, err := t.tryAcquire(t.b, want); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("Acquire by the previous holder: %v, want ErrHeld", err)
	}
	t.wantErrHeld(t.b)
	t.mustRenew(t.peer, next)
	t.mustRelease(t.peer, next)
	if _, err := t.tryAcquire(t.b, want); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("Acquire by the previous holder, when the key is free: %v, want ErrHeld", err)
	}

	// Test Release last: a store that bars released owners would pass the checks above anyway.
	held = t.mustAcquire(t.b, t.newLease(longTTL))
	next = mustTransfer(t, held, t.newLease(longTTL))
	t.wantReleaseLost("by the previous holder", t.b, held)
	t.wantErrHeld(t.b)
	t.mustRenew(t.peer, next)
	t.wantReleaseFrees(t.peer, next)
}

func transferOnce(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	to := t.newLease(longTTL)
	first := mustTransfer(t, held, to)
	if again := mustTransfer(t, held, to); again.Token != first.Token {
		t.Errorf("the second call gives token %d, want %d as the first", again.Token, first.Token)
	}
	if _, err := tryTransfer(t, held, t.newLease(longTTL)); !errors.Is(err, backend.ErrLost) {
		t.Errorf("another Transfer of the same lease: %v, want ErrLost", err)
	}
	t.mustRenew(t.peer, first)
	t.mustRelease(t.peer, first)
	time.Sleep(time.Millisecond)
	if _, err := tryTransfer(t, held, to); !errors.Is(err, backend.ErrLost) {
		t.Errorf("a late copy of the call, after the Release: %v, want ErrLost", err)
	}
	t.wantKeyFree()
}
