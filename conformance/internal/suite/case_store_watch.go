package suite

import (
	"context"
	crand "crypto/rand"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// turnOf returns a record for which cas.Turn returns waiter.
func (t *storeTrial) turnOf(waiter string) []byte {
	return t.record(fmt.Sprintf(`,"queue":[%q],"turn":%s`, waiter, t.period()))
}

// storeWatchWakes allows what the contract does: Watch may fail, as before a listener is ready, and may
// miss a change. It can't be of use if it does so every time.
func storeWatchWakes(t *storeTrial) {
	const tries = 3
	last, missed := t.create(t.key), 0
	var failure error
	for pause := briefly; pause < soon; pause *= 2 {
		waiter, version := crand.Text()[:22], last.Version
		ctx, cancel := context.WithCancel(t.ctx)
		defer cancel()
		answer := make(chan error, 1)
		go func() { answer <- t.mine.(cas.Watcher).Watch(ctx, t.key, version, waiter) }()
		time.Sleep(pause)
		last = t.put(t.other, t.key, last, t.turnOf(waiter))
		if stall.Eventually(soon, func() bool { return len(answer) > 0 }) {
			if failure = <-answer; failure == nil {
				return
			}
		} else if missed++; missed == tries {
			t.Fatalf("%d times, Watch had not returned %v after the waiter's turn began; waiters are then late by a second", tries, soon)
		}
	}
	if t.h.Wakes {
		t.Fatalf("Watch never returned nil, although the harness says Wakes; its last error: %v", failure)
	}
	t.notChecked(fmt.Sprintf("Watch fails, so waiters poll: %v", failure))
}

func storeWatchContext(t *storeTrial) {
	last, waiter := t.create(t.key), crand.Text()[:22]
	for n := range 3 { // the first may fail at once, while a listener starts
		ctx, cancel := endings[n%len(endings)].begin(t.ctx)
		defer cancel()
		if running, _ := outlasts(soon, func() error { return t.mine.(cas.Watcher).Watch(ctx, t.key, last.Version, waiter) }); running {
			t.put(t.other, t.key, last, t.turnOf(waiter)) // to end that call
			t.Fatalf("Watch did not return with its context, nor for %v", soon)
		}
		<-ctx.Done()
	}
}
