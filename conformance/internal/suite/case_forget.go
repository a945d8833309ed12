package suite

import (
	"errors"

	"github.com/distmutex/distmutex/backend"
)

var forgetChecks = []check{
	{"forget/tokens", 5, "Tokens rise though the store has lost its data.", forgetting | fencing, forgetTokens},
	{"forget/loss", 3, "A holder whose lease the store has lost is told so, and does not get it back.", forgetting, forgetLoss},
}

func forgetTokens(t *trial) {
	last := soonRising(t, t.b, 0)
	for range 2 {
		t.faults.forget()
		last = soonRising(t, t.b, last)
		last = soonRising(t, t.peer, last)
	}
}

func forgetLoss(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.faults.forget()
	next, err := t.tryAcquire(t.peer, t.lease(long))
	switch {
	case errors.Is(err, backend.ErrHeld): // it has not lost this one
		t.renew(t.b, held)
		t.release(t.b, held)
	case err != nil:
		t.Fatalf("Acquire after the store has lost its data: %v, want a grant or ErrHeld", err)
	default:
		t.lost("Renew of a lease that got lost, while another holds", func() error { return t.b.Renew(t.ctx, held) })
		t.release(t.peer, next)
		t.lost("Renew of a lease that got lost", func() error { return t.b.Renew(t.ctx, held) })
	}
	t.free()
}
