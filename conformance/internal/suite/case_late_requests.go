package suite

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// lateScenario is a call followed by a Release, during which one request is delayed.
type lateScenario struct {
	what          string
	keyWasUsed    bool // another owner has held the key before
	renew         bool // the delayed call is a Renew, not an Acquire
	retryOnError  bool // the call is repeated if it fails
	rivalHoldsKey bool // another owner holds the key when the request arrives
}

var lateScenarios = []lateScenario{
	{what: "an Acquire of a new key"},
	{what: "a repeated Acquire", keyWasUsed: true, retryOnError: true},
	{what: "an Acquire", keyWasUsed: true, rivalHoldsKey: true},
	{what: "a Renew", renew: true},
	{what: "a Renew", renew: true, rivalHoldsKey: true},
}

// lateEveryRequest reruns each scenario, delaying the call's first request, then its second, etc.
func lateEveryRequest(t *trial) {
	reach := maxAnswersPerCall
	if t.h.Faults.DelayAfter == nil {
		if reach = 1; t.h.Faults.Hold != nil {
			reach = 2
		}
	}
	key := t.key
	for i, scene := range lateScenarios {
		for answers := range reach {
			t.key = fmt.Sprint(key, ".", i, ".", answers)
			hit := runLateScenario(t, scene, answers)
			if !hit && answers == 0 {
				t.harnessFailed("the harness kept no request back")
			}
			if !hit {
				break
			}
		}
	}
	if t.h.Faults.DelayAfter == nil {
		t.end(report.NeedsField("Faults.DelayAfter"))
	}
}

// runLateScenario runs a scenario in which the call gets the given number of replies, and its next
// request is delayed. It reports whether the call sent such a next request.
func runLateScenario(t *trial, scene lateScenario, answers int) (hit bool) {
	t.Helper()
	if scene.keyWasUsed {
		t.mustRelease(t.peer, t.mustAcquire(t.peer, t.newLease(longTTL)))
	}
	held := t.trackedLease(t.key, longTTL)
	if scene.renew {
		held = t.mustAcquire(t.b, held)
	}
	var err error
	verb := func() {
		ctx, cancel := context.WithTimeout(t.ctx, 10*briefWait)
		defer cancel()
		if scene.renew {
			err = t.b.Renew(ctx, held)
			return
		}
		var got backend.Lease
		if got, err = t.b.Acquire(ctx, held); err == nil {
			held = got
		}
	}
	deliver := delayDuring(t, verb, held, answers)
	if scene.retryOnError && t.isOutcomeUnknown(err) {
		verb()
	}
	if !retryReleaseUntilAnswered(t, held) { // Release may wait for the delayed request
		deliver()
		t.notChecked(fmt.Sprintf("no Release was answered for %v while a request of its owner was on its way", wakeUpTimeout))
	}
	var next backend.Lease
	if scene.rivalHoldsKey {
		next = t.mustAcquireWhenFree(t.peer)
	}
	hit = deliver()
	t.faults.record("the late request arrives")
	time.Sleep(briefWait)

	harm := fmt.Sprintf("request %d of %s and its Release arrived after the Release was answered", answers+1, scene.what)
	if scene.rivalHoldsKey {
		if err := t.tryRenew(t.peer, next); err != nil {
			t.Fatalf("%s: now the next holder's Renew fails (%v). Each write has to be conditional on what was read", harm, err)
		}
		t.mustRelease(t.peer, next)
	}
	if _, err := t.cycleWhenFree(); err != nil {
		t.Fatalf("%s: now the key is not free (%v). Before it answers, a Release has to make every write of its owner fail that may still arrive", harm, err)
	}
	t.faults.awaitRecovery()
	return hit
}

// delayDuring calls verb, lets it get the given number of replies, and delays its next request.
func delayDuring(t *trial, verb func(), l backend.Lease, answers int) (deliver func() bool) {
	t.faults.recordForOwner(fmt.Sprintf("request %d is late, of", answers+1), l.Owner)
	switch f := t.h.Faults; {
	case f.DelayAfter != nil:
		deliver = f.DelayAfter(t.TB, unrecorded(t.b), answers)
		verb()
	case answers == 0:
		deliver = f.Delay(t.TB, unrecorded(t.b), l)
		verb()
	default: // hold the first request while arming Delay, so that Delay hits the second
		pass := t.faults.holdBack(t.b)
		returned := spawn(verb)
		time.Sleep(briefWait)
		deliver = f.Delay(t.TB, unrecorded(t.b), l)
		pass()
		<-returned
	}
	deliver = sync.OnceValue(deliver)
	t.atEnd = append(t.atEnd, func() { deliver() })
	return deliver
}

// retryReleaseUntilAnswered reports whether a Release got a definite answer before the time-out.
func retryReleaseUntilAnswered(t *trial, held backend.Lease) bool {
	patient, cancel := context.WithTimeout(t.ctx, wakeUpTimeout)
	defer cancel()
	for limit := 10 * briefWait; patient.Err() == nil; limit = min(2*limit, promptCallLimit) {
		ctx, cancel := context.WithTimeout(patient, limit)
		err := t.b.Release(ctx, held)
		cancel()
		if err == nil || errors.Is(err, backend.ErrLost) {
			return true
		}
		time.Sleep(10 * time.Millisecond)
	}
	return false
}
