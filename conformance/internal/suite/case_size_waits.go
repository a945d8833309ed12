package suite

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// waitingCallers is enough Waits to exhaust a typical connection pool (go-redis: ten per core).
const waitingCallers = 300

// keySetupTimeLimit is the time allowed for locking the keys that the case size/waits waits for.
const keySetupTimeLimit = time.Second

// pauseBetweenCalls is the time before each renewal, and between two Waits for a key.
const pauseBetweenCalls = 200 * time.Millisecond

// sizeWaits renews a lease during many Waits. A blocked Renew is allowed, but earns a warning.
func sizeWaits(t *trial) {
	trip := roundTrip(t)
	mine, err := t.acquireWhenFree(t.b, t.key)
	if err != nil {
		t.notChecked(noKeyGrantedReason)
	}
	l := newLoad(t, waitingCallers, keySetupTimeLimit)
	theirs := takeMany(l, t.peer)
	defer releaseMany(t, t.peer, theirs)
	l.reportOverload()
	if len(theirs) == 0 {
		t.notChecked(noKeyGrantedReason)
	}

	var s failedKeyTracker
	defer s.showFailedKey(t)
	ctx, stopWaiting := context.WithCancel(t.ctx)
	defer stopWaiting()
	patience := min(promptCallLimit+20*trip, t.longTTL/2)
	answered := true
	all := []func(){func() {
		defer stopWaiting()
		for n := 0; n < 3 && answered; n++ {
			time.Sleep(pauseBetweenCalls)
			answered = renewsWithin(t, &mine, patience)
		}
	}}
	for _, held := range theirs {
		all = append(all, func() { s.track(held.Key, func() { waitForHeldKey(ctx, t, held) }) })
	}
	l.runAll(all...)
	t.seen.Size.Waits = len(theirs)

	// Warn only if the Waits caused the failure: the machine did not stall, and Renew works now
	// that they have ended.
	if !answered && t.stall() < patience/10 && renewsWithin(t, &mine, patience/3) {
		t.seen.Warning = fmt.Sprintf("%d calls of Wait kept their client's Renew from the store for %v, so a process that waits for many locks "+
			"can lose those that it holds. Let no Wait keep a connection that Renew needs", len(theirs), patience.Round(time.Second))
	}
}

// takeMany acquires a new key in each round of a load.
func takeMany(l *loadLoop, b backend.Backend) (all []backend.Lease) {
	var mu sync.Mutex
	l.forEachRound(func(int) {
		got, err := acquireOnce(l.t, b, newKey(l.t), longTTL)
		switch {
		case err == nil:
			mu.Lock()
			defer mu.Unlock()
			all = append(all, got)
		case !errors.Is(err, backend.ErrHeld):
			l.stopAt(err)
		}
	})
	return all
}

func releaseMany(t *trial, b backend.Backend, all []backend.Lease) {
	t.runCallers(loadWorkers, func(w int, _ backend.Backend) {
		for i := w; i < len(all); i += loadWorkers {
			releaseQuietly(t.ctx, b, all[i])
		}
	})
}

// renewsWithin repeats a Renew until it succeeds, and reports whether it did so in time.
func renewsWithin(t *trial, held *backend.Lease, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(t.ctx, limit)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(briefWait) {
		renewed := startingNow(*held)
		switch err := t.b.Renew(ctx, renewed); {
		case err == nil:
			*held = renewed
			return true
		case errors.Is(err, backend.ErrLost) && time.Now().Before(held.Until()):
			t.Fatalf("Renew by a holder whose client waits for many other keys: %v, want nil", err)
		}
	}
	return false
}

// waitForHeldKey waits for held.Key as a rival of its holder, until ctx ends or a call fails.
func waitForHeldKey(ctx context.Context, t *trial, held backend.Lease) {
	want := t.rivalLease(held)
	defer func() { releaseQuietly(t.ctx, t.b, want) }()
	for {
		got, err := waiterOf(t.b).Wait(ctx, want)
		if err == nil && got.TTL == 0 { // Wait returned without a grant
			want.Ticket, want.Start = got.Ticket, time.Now()
			_, err = t.b.Acquire(ctx, want)
		}
		if err == nil && time.Now().Before(held.Until()) {
			t.Fatalf("one of many waiters got a key that another holds")
		}
		if !errors.Is(err, backend.ErrHeld) || !sleep.For(ctx, pauseBetweenCalls) {
			return
		}
		ticket := want.Ticket
		want = t.rivalLease(held)
		want.Ticket = ticket
	}
}
