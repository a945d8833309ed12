package suite

import (
	"context"
	crand "crypto/rand"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// outcome is a case's result: its entry in the report, plus facts that the runner needs later.
type outcome struct {
	report.Outcome
	backend         backend.Backend
	hung            bool // the case did not end
	sawEndlessLease bool // a lease did not end with its term
	pace            measuredPace
}

func newOutcome(c check) *outcome {
	return &outcome{Outcome: report.Outcome{ID: c.id, Rule: c.rule, Law: c.law}}
}

// runTrials runs the case on h's backend, repeats it if the machine stalled, and stores the result
// in o.
func (c check) runTrials(tb testing.TB, h Harness, o *outcome) {
	tb.Helper()
	if c.needs&runWithinAllowance != 0 && !inVirtualTime() {
		h.allowanceEnd = h.allowance.enter()
		defer h.allowance.leave()
	}
	t := newTrial(tb, h, c)
	o.backend = unrecorded(t.b)
	t.runAndCleanUp()
	for t.excuse == stall.RepeatCase && !h.watchdog.abandoned.Load() && !tb.Failed() {
		previous := t
		longest := max(t.stall(), t.earlierStall)
		t = newTrial(tb, h, c)
		t.trialNumber = previous.trialNumber + 1
		t.earlierStall = longest
		t.seen.LockError = previous.seen.LockError
		t.runAndCleanUp()
	}
	if h.watchdog.abandoned.Load() {
		return
	}
	o.Finding = t.finalFinding()
	o.Broke = t.law
	o.Seen = t.seen
	o.sawEndlessLease = t.sawEndlessLease
	o.pace = t.pace
	if o.Result != report.Held && !tb.Failed() && !tb.Skipped() {
		if h.terse && o.InReport() {
			tb.SkipNow()
		}
		tb.Skip(o.Finding)
	}
}

func newTrial(tb testing.TB, h Harness, c check) *trial {
	began := time.Now()
	raw := h.New(tb)
	if raw == nil {
		tb.Fatalf("Harness.New returned nil, want a client of the backend")
	}
	t := &trial{
		referee: &referee{TB: tb, check: c, h: h, out: newOutput(tb), trialNumber: 1, began: began},
		key:     "conformance:" + strings.ReplaceAll(c.id, "/", "-") + ":" + crand.Text(),
	}
	t.terms = termSteps{t}
	t.faults = &faultSteps{trial: t}
	t.waiters = waiterSteps{t}
	t.readers = readerSteps{t}
	t.parks = parkSteps{t}
	t.operator = operatorSteps{t}
	t.longTTL = min(longTTL, backend.MaxTTLOf(raw))
	t.shortTTL = min(h.Term, t.longTTL)
	t.b = t.history.Record("client", raw)
	t.peer = t.b
	if h.Peer != nil {
		peer := h.Peer(tb, raw)
		if peer == nil {
			tb.Fatalf("Harness.Peer returned nil, want another client of the store")
		}
		t.peer = t.history.Record("peer", peer)
		t.seen.TwoClients = !samePointer(raw, peer)
	}
	t.virtual = inVirtualTime()
	t.stall = func() time.Duration { return 0 }
	if h.stall != nil {
		t.stall = h.stall
	} else if !t.virtual {
		var stop func()
		t.stall, stop = stall.Watch()
		t.atEnd = append(t.atEnd, stop)
	}
	t.startTimeout()
	h.watchdog.setTrial(t)
	return t
}

// inVirtualTime reports whether the clock shows the year in which a testing/synctest bubble begins.
func inVirtualTime() bool { return time.Now().Year() == 2000 }

// samePointer reports whether a and b are the same pointer. Equal non-pointer values don't count,
// since they may be separate clients that keep all their state in the store.
func samePointer(a, b backend.Backend) bool {
	return reflect.TypeOf(a).Kind() == reflect.Pointer && a == b
}

// runAndCleanUp runs the case and cleans up in a new goroutine. A fatal failure ends only that
// goroutine, so the test can continue with another trial.
func (t *trial) runAndCleanUp() {
	var wg sync.WaitGroup
	wg.Go(func() {
		defer t.cleanUp()
		defer t.conclude()
		t.applyTimeAllowance()
		if f := t.missing(t); f != (report.Finding{}) {
			if try := unclaimedFeatureTries[t.id]; try != nil {
				t.seen.Works = try(t)
			}
			t.end(f)
		}
		t.run(t)
		t.faults.wantReplyLost()
		if t.needs&needAnyFault != 0 && !t.out.failed() {
			t.faults.wantClientsRecover()
		}
		if !t.virtual && t.h.pastDeadline() { // the deadline may have cut the case's loops short
			t.end(report.Aborted(report.OutOfTime))
		}
		if t.h.allowanceUsedUp() { // the allowance's deadline may have cut the case short
			t.notChecked(timeUsedUpReason)
		}
	})
	wg.Wait()
}

// conclude stops faults and waiters, and checks the call history, except after a basic case.
func (t *trial) conclude() {
	for _, end := range slices.Backward(t.atEnd) {
		end()
	}
	t.cancel()
	t.background.Wait()
	if err := t.history.LockError(); err != nil && t.needs&(needAnyFault|exhaustsTokens) == 0 {
		t.seen.LockError = strings.ReplaceAll(err.Error(), t.key, "…")
	}
	judgedByBasicCase := slices.Contains(basicCaseIDs, t.id) && !t.hasExcuse()
	reported := t.violation != nil && t.out.failed()
	if !judgedByBasicCase && !reported {
		judgeHistory(t) // two holders are reported even after another failure
	}
}

// cleanUp prints the retries and the history after a failure, and releases what the case may have
// left locked.
func (t *trial) cleanUp() {
	if t.Failed() {
		t.out.showRetries(t)
	}
	if t.out.failed() {
		showHistory(t)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.ctx), promptCallLimit)
	defer cancel()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.toRelease {
		// A quorum sends a release even if ctx has ended, but does not wait for it. So the rest
		// would all reach its nodes at once.
		if ctx.Err() != nil {
			return
		}
		_ = t.b.Release(ctx, l)
	}
}
