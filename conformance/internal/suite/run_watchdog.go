package suite

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"fmt"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

// watchdog ends the test of a case that hangs or spins. It runs outside Harness.Around, since a
// bubble's clock stands still while a goroutine spins or waits for a mutex. The case's goroutines
// can't be stopped, so it abandons them.
type watchdog struct {
	name      string                // the pprof label of the case's goroutines
	trial     atomic.Pointer[trial] // the current trial
	ticks     atomic.Int64          // since the trial began; a machine stall counts as one tick
	abandoned atomic.Bool           // the test has ended, so the case must not use its testing.T

	// These detect a hung case: its oldest call does not return, or it makes no calls at all.
	progress   trialProgress // the progress at the last tick
	stuckTicks int64         // ticks since progress last changed
}

// trialProgress is how far a case has got.
type trialProgress struct {
	trial     *trial
	settled   int // the result of History.Settled
	loadCalls int64
}

const (
	watchdogTick = 100 * time.Millisecond
	caseLabel    = "conformance case"
)

// setTrial makes t the current trial.
func (w *watchdog) setTrial(t *trial) {
	w.trial.Store(t)
	w.ticks.Store(0)
}

// elapsed returns the real time that the trial has taken, even inside a bubble.
func (w *watchdog) elapsed() time.Duration { return time.Duration(w.ticks.Load()) * watchdogTick }

// run calls play. It returns "" if play has ended, and otherwise the reason for abandoning it.
func (w *watchdog) run(t *testing.T, h Harness, play func()) (why string) {
	ended := make(chan struct{})
	t.Cleanup(func() { // wait briefly: closing the clients may have unblocked a hung case
		select {
		case <-ended:
		case <-time.After(time.Second):
		}
	})
	var deadlock string
	w.name = crand.Text()
	go pprof.Do(context.Background(), pprof.Labels(caseLabel, w.name), func(context.Context) {
		defer close(ended)
		deadlock = catchBubbleDeadlock(play)
	})
	tick := time.NewTicker(watchdogTick)
	defer tick.Stop()
	for why == "" {
		select {
		case <-ended:
			return deadlock
		case <-tick.C:
			w.tick()
			why = w.abandonReason(t, h)
		}
	}
	w.abandoned.Store(true)
	return why
}

// tick counts one watchdogTick of real time.
func (w *watchdog) tick() {
	w.ticks.Add(1)
	now := trialProgress{trial: w.trial.Load()}
	if now.trial != nil {
		now.settled = now.trial.history.Settled()
		now.loadCalls = now.trial.loadCalls.Load()
	}
	if now != w.progress {
		w.progress = now
		w.stuckTicks = 0
	}
	w.stuckTicks++
}

// abandonReason returns the reason for abandoning the case now, or "".
func (w *watchdog) abandonReason(t *testing.T, h Harness) string {
	limit := cmp.Or(h.hangLimit, h.trialTimeout()+3*recoveryTimeout)
	if time.Duration(w.stuckTicks)*watchdogTick > limit {
		return fmt.Sprintf("it has been stuck for %v of real time", limit.Round(time.Second))
	}
	// Abandon the case halfway from the suite's deadline to go test's, to leave time for the
	// report.
	if end, ok := t.Deadline(); ok && h.pastDeadline() && time.Until(end) < time.Since(h.deadline) {
		return report.OutOfTime
	}
	return ""
}

// catchBubbleDeadlock calls play, and returns the panic of testing/synctest about blocked
// goroutines, or "".
func catchBubbleDeadlock(play func()) (text string) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		text = fmt.Sprint(p)
		if !strings.HasPrefix(text, "deadlock: ") {
			panic(p)
		}
	}()
	play()
	return ""
}

// judge fails the test of an abandoned case. It blames the hang on the backend only if a backend
// call is still running.
func (w *watchdog) judge(t *testing.T, c check, why string, o *outcome) {
	t.Helper()
	o.hung = true
	var verb string
	last := w.trial.Load()
	if last != nil {
		verb = last.history.PendingVerb()
		last.out.showRetries(t)
	}
	switch {
	case last != nil && last.out.failed():
		o.Finding = report.Finding{Result: report.Broken}
		o.Broke = c.law
	case why == report.OutOfTime:
		o.Finding = report.Aborted(report.OutOfTime)
	case verb != "":
		o.Finding = report.Finding{Result: report.Broken}
		o.Broke = report.PromptCancel
		t.Errorf("%s\na call of %s hangs or spins", c.heading(report.PromptCancel, last.h.Seed), verb)
	default:
		o.Finding = report.Aborted("wrong harness or backend: case " + c.id + " does not end")
	}
	t.Errorf("the case does not end (%s). Its goroutines:\n%.*s", why, maxMessageBytes, w.stacks())
}

func (w *watchdog) stacks() string {
	var all strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&all, 1) // a Builder never fails
	var own []string
	for record := range strings.SplitSeq(all.String(), "\n\n") {
		if head, stack, _ := strings.Cut(record, "\n#\t"); strings.Contains(head, w.name) {
			own = append(own, "#\t"+stack)
		}
	}
	return strings.Join(own, "\n\n")
}
