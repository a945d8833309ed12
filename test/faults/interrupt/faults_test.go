package interrupt

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A step is a point of a run at which a fault can strike.
type step struct {
	verb string // a method of the backend, functionStep or pauseStep
	n    int    // the step's number among the steps with this verb

	begin, end time.Duration // offsets from the start of the program
	onCaller   bool          // the step runs on the goroutine that made the public call
	background bool          // the program has already ended
}

const (
	functionStep = "function" // the function that the program runs under the lock
	pauseStep    = "pause"    // a wait: time passes between two other events
)

func (s step) String() string { return fmt.Sprintf("%s-%d", s.verb, s.n) }

// faultTiming says when a fault strikes, relative to its step.
type faultTiming int

const (
	beforeStep faultTiming = iota // just before the step takes effect
	afterStep                     // just after the step; the reply still arrives

	// afterStepUnanswered is just after the step has taken effect. If ctx has ended, the step then
	// returns ctx's error instead of its reply.
	afterStepUnanswered

	midPause // in the middle of a pause
)

// A fault is one way to interrupt a step.
type fault struct {
	name    string
	when    faultTiming
	inject  func(*run)      // nil if the fault only affects the step's messages
	fate    messageFate     // what happens to the step's own messages
	applies func(step) bool // reports whether the fault applies to a step
}

var stepFaults = []fault{
	{name: "context-ends-before", when: beforeStep, inject: (*run).endContext, applies: inProgram},
	{name: "context-ends-after", when: afterStep, inject: (*run).endContext, applies: inProgram},
	{name: "context-ends-unanswered", when: afterStepUnanswered, inject: (*run).endContext, applies: func(s step) bool { return inProgram(s) && isRequest(s) }},
	{name: "context-ends-halfway", when: midPause, inject: (*run).endContext, applies: isPause},
	{name: "close-before", when: beforeStep, inject: (*run).closeSession, applies: anyStep},
	{name: "close-after", when: afterStep, inject: (*run).closeSession, applies: anyStep},
	{name: "close-unanswered", when: afterStepUnanswered, inject: (*run).closeSession, applies: isRequest},
	{name: "close-halfway", when: midPause, inject: (*run).closeSession, applies: isPause},
	{name: "panic-before", when: beforeStep, inject: (*run).panicNow, applies: isOnCallerGoroutine},
	{name: "panic-after", when: afterStep, inject: (*run).panicNow, applies: isOnCallerGoroutine},
	{name: "goexit-before", when: beforeStep, inject: (*run).exitNow, applies: isBackgroundRequest},
	{name: "goexit-after", when: afterStep, inject: (*run).exitNow, applies: isBackgroundRequest},
	{name: "request-lost", fate: requestLost, applies: isRequest},
	{name: "reply-lost", fate: replyLost, applies: isRequest},
	{name: "request-late", fate: requestLate, inject: (*run).startOutage, applies: isRequest},
	{name: "outage-after", when: afterStep, inject: (*run).startOutage, applies: anyStep},
	{name: "outage-then-context-ends", when: beforeStep, inject: (*run).startOutageAndGiveUp, applies: func(s step) bool { return inProgram(s) && isRequest(s) }},
}

func anyStep(step) bool     { return true }
func inProgram(s step) bool { return !s.background }
func isPause(s step) bool   { return s.verb == pauseStep }
func isRequest(s step) bool { return s.verb != pauseStep && s.verb != functionStep }

// isOnCallerGoroutine reports whether a step runs on the goroutine that made the public call. Only
// such steps get an injected panic, because a panic in the background would end the process and
// just leave its leases to expire. Background steps get runtime.Goexit instead, which unwinds the
// stack in the same way.
func isOnCallerGoroutine(s step) bool { return s.onCaller }
func isBackgroundRequest(s step) bool { return isRequest(s) && !s.onCaller }

// isInPublicCall reports whether this goroutine is inside a public call of the program.
func isInPublicCall() bool {
	var callers [64]uintptr
	return slices.ContainsFunc(callers[:runtime.Callers(0, callers[:])], func(pc uintptr) bool {
		return strings.HasSuffix(runtime.FuncForPC(pc-1).Name(), "interrupt.(*run).call")
	})
}

var errPanic = errors.New("injected panic")

// letOthersRun lets all other goroutines react to a fault before the step goes on.
func letOthersRun() { time.Sleep(time.Microsecond) }

func (r *run) endContext() {
	r.noteEvent(&r.cancelledAt, "the context ends")
	r.cancel()
	letOthersRun()
}

func (r *run) closeSession() {
	r.noteEvent(&r.closedAt, "the session is closed")
	r.backgroundTasks.Go(func() { _ = r.s.Close(context.Background()) })
	letOthersRun()
}

func (r *run) panicNow() {
	r.noteEvent(&r.panickedAt, "panic")
	panic(errPanic)
}

func (r *run) exitNow() {
	r.noteEvent(&r.goexitAt, "runtime.Goexit")
	runtime.Goexit()
}

func (r *run) startOutage() {
	r.noteEvent(&r.outageAt, "an outage begins")
	r.net.cut()
	r.backgroundTasks.Go(func() {
		time.Sleep(outageLength)
		r.net.restore()
		r.logf("the outage ends")
	})
}

func (r *run) startOutageAndGiveUp() {
	r.startOutage()
	r.backgroundTasks.Go(func() {
		time.Sleep(ttl / 4)
		r.endContext()
	})
}

// step runs the function do, and records it as a step. A step is one backend call, or the function
// that the program runs under the lock. If the run's fault targets this step, step injects the
// fault. It reports whether its caller may drop the reply.
func (r *run) step(verb string, l backend.Lease, do func() error) (drop bool) {
	s, f := r.nextStep(verb)
	if f.fate != delivered {
		r.noteEvent(&r.messageFaultAt, f.name)
		defer r.net.setFate(l.Key, l.Owner, f.fate)()
	}
	if f.inject != nil && f.when == beforeStep {
		f.inject(r)
	}
	r.logf("%v %s begins (owner %.6s)", s, l.Key, l.Owner)
	err := do()
	r.logf("%v %s ends: %v", s, l.Key, err)
	r.recordStep(s)
	if f.inject != nil && f.when != beforeStep {
		f.inject(r)
	}
	return f.when == afterStepUnanswered
}

// nextStep numbers a new step, and returns the step and the fault to inject into it. If the step is
// not the run's target, the fault is the zero value. Steps that occur before the program begins
// have the number zero.
func (r *run) nextStep(verb string) (step, fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.programStart.IsZero() || r.faultsStopped {
		return step{verb: verb}, fault{}
	}
	r.stepsByVerb[verb]++
	s := step{verb: verb, n: r.stepsByVerb[verb], begin: time.Since(r.programStart), background: r.programEnded}
	isTarget := verb == r.target.verb && s.n == r.target.n
	if isTarget || r.fault.name == "" {
		s.onCaller = isInPublicCall()
	}
	if !isTarget || !r.fault.applies(s) {
		return s, fault{}
	}
	r.injected = true
	return s, r.fault
}

func (r *run) recordStep(s step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.n > 0 {
		s.end = time.Since(r.programStart)
		r.steps = append(r.steps, s)
	}
}

// injectInPause injects the fault while the program is waiting between two steps. The test can't
// intercept a wait inside package mutex, so it times the injection by when that wait occurred in
// the run without faults.
func (r *run) injectInPause() {
	p := r.target
	at := map[faultTiming]time.Duration{beforeStep: p.end - time.Microsecond, afterStep: p.end, midPause: (p.begin + p.end) / 2}
	time.Sleep(at[r.fault.when])
	r.mu.Lock()
	r.injected = true
	r.mu.Unlock()
	r.fault.inject(r)
}

// findPauses returns the periods in which a program was only waiting: no step began or ended for
// more than a few round trips. The argument took is the program's total duration.
func findPauses(steps []step, took time.Duration) []step {
	events := []time.Duration{0, took}
	for _, s := range steps {
		events = append(events, min(s.begin, took), min(s.end, took))
	}
	slices.Sort(events)
	var gaps []step
	for i, end := range events[1:] {
		if begin := events[i]; end-begin > 20*oneWayLatency {
			gaps = append(gaps, step{verb: pauseStep, n: len(gaps) + 1, begin: begin, end: end})
		}
	}
	return gaps
}
