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
	verb string // a method of the backend, function or pause
	n    int    // it is the nth of this verb

	begin, end time.Duration // since the program began
	onCaller   bool          // it runs on the goroutine that made the public call
	background bool          // the program has already ended
}

const (
	function = "function" // the caller's function
	pause    = "pause"    // a wait: time passes between two other events
)

func (s step) String() string { return fmt.Sprintf("%s-%d", s.verb, s.n) }

// moment says when a fault strikes, relative to its step.
type moment int

const (
	before     moment = iota // just before the step takes effect
	after                    // just after; the reply still arrives
	unanswered               // just after; the backend returns the context's error if that has ended
	halfway                  // in the middle of a pause
)

// A fault is one way to interrupt a step.
type fault struct {
	name    string
	when    moment
	strike  func(*run)      // nil if the fault is only a fate
	fate    fate            // of the step's own messages
	applies func(step) bool // to which steps
}

var faults = []fault{
	{name: "context-ends-before", when: before, strike: (*run).endContext, applies: inProgram},
	{name: "context-ends-after", when: after, strike: (*run).endContext, applies: inProgram},
	{name: "context-ends-unanswered", when: unanswered, strike: (*run).endContext, applies: func(s step) bool { return inProgram(s) && isRequest(s) }},
	{name: "context-ends-halfway", when: halfway, strike: (*run).endContext, applies: isPause},
	{name: "close-before", when: before, strike: (*run).closeSession, applies: always},
	{name: "close-after", when: after, strike: (*run).closeSession, applies: always},
	{name: "close-unanswered", when: unanswered, strike: (*run).closeSession, applies: isRequest},
	{name: "close-halfway", when: halfway, strike: (*run).closeSession, applies: isPause},
	{name: "panic-before", when: before, strike: (*run).panicNow, applies: onCaller},
	{name: "panic-after", when: after, strike: (*run).panicNow, applies: onCaller},
	{name: "goexit-before", when: before, strike: (*run).exitNow, applies: offCaller},
	{name: "goexit-after", when: after, strike: (*run).exitNow, applies: offCaller},
	{name: "request-lost", fate: requestLost, applies: isRequest},
	{name: "reply-lost", fate: replyLost, applies: isRequest},
	{name: "request-late", fate: requestLate, strike: (*run).startOutage, applies: isRequest},
	{name: "outage-after", when: after, strike: (*run).startOutage, applies: always},
	{name: "outage-then-context-ends", when: before, strike: (*run).startOutageAndGiveUp, applies: func(s step) bool { return inProgram(s) && isRequest(s) }},
}

func always(step) bool      { return true }
func inProgram(s step) bool { return !s.background }
func isPause(s step) bool   { return s.verb == pause }
func isRequest(s step) bool { return s.verb != pause && s.verb != function }

// A panic in background work ends the process, as in any Go program, and its leases end with their
// terms. So panics strike only the caller's goroutine. On the others, runtime.Goexit unwinds the
// stack in the same way.
func onCaller(s step) bool  { return s.onCaller }
func offCaller(s step) bool { return isRequest(s) && !s.onCaller }

// isCaller reports whether this goroutine is inside a public call of the program.
func isCaller() bool {
	var callers [64]uintptr
	return slices.ContainsFunc(callers[:runtime.Callers(0, callers[:])], func(pc uintptr) bool {
		return strings.HasSuffix(runtime.FuncForPC(pc-1).Name(), "interrupt.(*run).call")
	})
}

var errPanic = errors.New("injected panic")

// yield lets all other goroutines react to a fault before the step goes on.
func yield() { time.Sleep(time.Microsecond) }

func (r *run) endContext() {
	r.note(&r.cancelled, "the context ends")
	r.cancel()
	yield()
}

func (r *run) closeSession() {
	r.note(&r.closed, "the session is closed")
	r.others.Go(func() { _ = r.s.Close(context.Background()) })
	yield()
}

func (r *run) panicNow() {
	r.note(&r.panicked, "panic")
	panic(errPanic)
}

func (r *run) exitNow() {
	r.note(&r.exited, "runtime.Goexit")
	runtime.Goexit()
}

func (r *run) startOutage() {
	r.note(&r.cut, "an outage begins")
	r.net.cut()
	r.others.Go(func() {
		time.Sleep(outage)
		r.net.restore()
		r.logf("the outage ends")
	})
}

func (r *run) startOutageAndGiveUp() {
	r.startOutage()
	r.others.Go(func() {
		time.Sleep(ttl / 4)
		r.endContext()
	})
}

// step runs do as the next step of its verb, and injects the fault if this is its step. It reports
// whether the reply may be dropped.
func (r *run) step(verb string, l backend.Lease, do func() error) (drop bool) {
	s, f := r.nextStep(verb)
	if f.fate != delivered {
		r.note(&r.dropped, f.name)
		defer r.net.doom(l.Key, l.Owner, f.fate)()
	}
	if f.strike != nil && f.when == before {
		f.strike(r)
	}
	r.logf("%v %s begins (owner %.6s)", s, l.Key, l.Owner)
	err := do()
	r.logf("%v %s ends: %v", s, l.Key, err)
	r.record(s)
	if f.strike != nil && f.when != before {
		f.strike(r)
	}
	return f.when == unanswered
}

// nextStep counts a step, and returns its fault, which is zero for all steps but one. Steps before
// the program begins have the number zero.
func (r *run) nextStep(verb string) (step, fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.began.IsZero() || r.over {
		return step{verb: verb}, fault{}
	}
	r.counts[verb]++
	s := step{verb: verb, n: r.counts[verb], begin: time.Since(r.began), background: r.ended}
	isTarget := verb == r.target.verb && s.n == r.target.n
	if isTarget || r.fault.name == "" {
		s.onCaller = isCaller()
	}
	if !isTarget || !r.fault.applies(s) {
		return s, fault{}
	}
	r.struck = true
	return s, r.fault
}

func (r *run) record(s step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.n > 0 {
		s.end = time.Since(r.began)
		r.steps = append(r.steps, s)
	}
}

// strikePause injects the fault of a pause. Waits inside package mutex can't be intercepted, so
// it goes by the times of the undisturbed run.
func (r *run) strikePause() {
	p := r.target
	at := map[moment]time.Duration{before: p.end - time.Microsecond, after: p.end, halfway: (p.begin + p.end) / 2}
	time.Sleep(at[r.fault.when])
	r.mu.Lock()
	r.struck = true
	r.mu.Unlock()
	r.fault.strike(r)
}

// pauses returns the waits of a program that took this long: the gaps between the beginnings and
// ends of its steps that are longer than a few round trips.
func pauses(steps []step, took time.Duration) []step {
	events := []time.Duration{0, took}
	for _, s := range steps {
		events = append(events, min(s.begin, took), min(s.end, took))
	}
	slices.Sort(events)
	var gaps []step
	for i, end := range events[1:] {
		if begin := events[i]; end-begin > 20*latency {
			gaps = append(gaps, step{verb: pause, n: len(gaps) + 1, begin: begin, end: end})
		}
	}
	return gaps
}
