package suite

import (
	"context"
	crand "crypto/rand"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// recordWithTurn returns a record in which waiter is next to get the lock.
func (t *storeTrial) recordWithTurn(waiter string) []byte {
	return t.newRecord(fmt.Sprintf(`,"queue":[%q],"turn":%s`, waiter, t.periodJSON()))
}

// storeWatchWakes checks that Watch wakes a waiter in at least one of several tries. The contract
// lets a single Watch miss a change, or fail, for example before a listener is ready.
func storeWatchWakes(t *storeTrial) {
	const tries = 3
	last, missed := t.mustCreate(t.key), 0
	var failure error
	for pause := briefWait; pause < promptCallLimit; pause *= 2 {
		waiter, version := crand.Text()[:22], last.Version
		ctx, cancel := context.WithCancel(t.ctx)
		defer cancel()
		answer := make(chan error, 1)
		go func() { answer <- t.mine.(cas.Watcher).Watch(ctx, t.key, version, waiter) }()
		time.Sleep(pause)
		last = t.mustPut(t.other, t.key, last, t.recordWithTurn(waiter))
		if stall.Eventually(promptCallLimit, func() bool { return len(answer) > 0 }) {
			if failure = <-answer; failure == nil {
				return
			}
		} else if missed++; missed == tries {
			t.timingFatalf("%d times, Watch had not returned %v after the waiter's turn began; waiters are then late by a second", tries, promptCallLimit)
		}
	}
	if t.h.Wakes {
		t.timingFatalf("Watch never returned nil, although the harness says Wakes; its last error: %v", failure)
	}
	t.notChecked(fmt.Sprintf("Watch fails, so waiters poll: %v", failure))
}

func storeWatchContext(t *storeTrial) {
	last, waiter := t.mustCreate(t.key), crand.Text()[:22]
	for n := range 3 { // the first Watch may fail at once, while the store's listener starts
		ctx, cancel := contextEndings[n%len(contextEndings)].begin(t.ctx)
		defer cancel()
		if running, _ := stillRunningAfter(promptCallLimit, func() error { return t.mine.(cas.Watcher).Watch(ctx, t.key, last.Version, waiter) }); running {
			t.mustPut(t.other, t.key, last, t.recordWithTurn(waiter)) // make the Watch return
			t.timingFatalf("Watch did not return with its context, nor for %v", promptCallLimit)
		}
		<-ctx.Done()
	}
}
