package suite

import (
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var revokeChecks = []check{
	{"revoke/holder", lawOwnership, "A holder whose key was revoked loses it, and can't get it back.", needRevoker | needTokens, revokeHolder},
	{"revoke/term", lawExclusion, "A revoked key stays locked until the holder can't rely on it any more, and free for others after that.", needRevoker | needTokens | needExpiry, revokeTerm},
	{"revoke/other", lawOwnership, "A Revoke that is for another hold changes nothing.", needRevoker | needTokens, revokeOther},
}

func revokeHolder(t *trial) {
	want := t.newLease(longTTL)
	held := t.mustAcquire(t.b, want)
	for range 2 { // repeat the call, as after a lost reply
		t.wantNil("Revoke of a hold that lasts", errorOf(t.operator.revoke(held.Token)))
	}
	t.wantErrLost("Renew after a Revoke", func() error { return t.b.Renew(t.ctx, held) })
	t.wantError("Acquire by the holder after a Revoke", errorOf(t.tryAcquire(t.b, want)), backend.ErrHeld)
	t.wantReleaseLost("after a Revoke", t.b, held)
	t.wantErrHeld(t.peer)
}

func revokeTerm(t *trial) {
	t.terms.runTimed(func(term time.Duration) {
		want := t.newLease(term)
		held := t.terms.acquireShort(want)
		t.operator.revokeWithinTerm(held, term)
		if _, err := t.tryAcquire(t.b, want); !errors.Is(err, backend.ErrHeld) {
			t.timingFatalf("Acquire by the holder after the end of the revoked term: %v, want ErrHeld", err)
		}
	})
}

func revokeOther(t *trial) {
	first := t.mustAcquire(t.b, t.newLease(longTTL))
	t.mustRelease(t.b, first)
	t.wantError("Revoke of a hold that is over", errorOf(t.operator.revoke(first.Token)), backend.ErrLost)
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	for _, token := range []backend.Token{first.Token, held.Token + 1} {
		if _, err := t.operator.revoke(token); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Revoke of token %d, which is not the holder's: %v, want ErrLost", token, err)
		}
	}
	t.wantHeldThenRelease(t.b, held)
}
