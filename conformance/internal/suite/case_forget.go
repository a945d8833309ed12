package suite

import (
	"errors"

	"github.com/distmutex/distmutex/backend"
)

var forgetChecks = []check{
	{"forget/tokens", lawTokens, "Tokens rise though the store has lost its data.", needForget | needTokens, forgetTokens},
	{"forget/loss", lawOwnership, "A holder whose lease the store has lost is told so, and does not get it back.", needForget, forgetLoss},
}

func forgetTokens(t *trial) {
	wantTokensRiseOver(t, 2, func(int) { t.faults.forget() })
}

func forgetLoss(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.faults.forget()
	next, err := t.tryAcquire(t.peer, t.newLease(longTTL))
	switch {
	case errors.Is(err, backend.ErrHeld): // the store has kept this lease
		t.mustRenew(t.b, held)
		t.mustRelease(t.b, held)
	case err != nil:
		t.Fatalf("Acquire after the store has lost its data: %v, want a grant or ErrHeld", err)
	default:
		t.wantErrLost("Renew of a lease that got lost, while another holds", func() error { return t.b.Renew(t.ctx, held) })
		t.mustRelease(t.peer, next)
		t.wantErrLost("Renew of a lease that got lost", func() error { return t.b.Renew(t.ctx, held) })
	}
	t.wantKeyFree()
}
