package suite

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/history"
	"github.com/distmutex/distmutex/conformance/internal/report"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// referee is the testing.TB of a trial. It decides whether a failure is the backend's, the
// harness's or the machine's, and prints the broken rule first.
type referee struct {
	testing.TB
	check
	h       Harness
	out     *trialOutput
	virtual bool // the trial runs in synctest's virtual time

	began       time.Time     // taken before the clients were made
	longTTL     time.Duration // the constant longTTL, capped by the backend's MaxTTL
	history     history.History
	offSchedule atomic.Bool // a request may arrive late, or a short lease ended while in use

	trialNumber  int                  // counted from 1
	stall        func() time.Duration // returns the machine's longest stall in this trial
	earlierStall time.Duration        // the longest stall in the trials before
	excuseOnce   sync.Once
	excuse       stall.Excuse // decided at the first failure

	leaseEnd      atomic.Pointer[time.Time] // the end of the lease passed to relyOn, if any
	tooSlowReason string                    // why the first failure came too late to prove anything

	violation          *history.Violation // what the history shows to be wrong
	uncheckedFinding   report.Finding     // the reason why the case could not be judged
	inconclusiveReason string             // why the current timed scenario could not be judged

	endMu sync.Mutex // several goroutines of a case may set uncheckedFinding at once
}

func (r *referee) Logf(format string, args ...any) {
	r.Helper()
	if !r.h.watchdog.abandoned.Load() {
		r.out.log(format, args...)
	}
}

// Errorf and Fatalf report a wrong answer. If the answer is an error, pass it as one of args, since
// stallExplains looks at it.
func (r *referee) Errorf(format string, args ...any) {
	r.Helper()
	r.fail(stall.WrongAnswer, format, args...)
}

func (r *referee) Fatalf(format string, args ...any) {
	r.Helper()
	r.failNow(stall.WrongAnswer, format, args...)
}

// timingFatalf ends the case for a result that any stall can cause, such as a missed time limit.
func (r *referee) timingFatalf(format string, args ...any) {
	r.Helper()
	r.failNow(stall.Timing, format, args...)
}

// provenFatalf ends the case for a result that no stall can cause, such as two valid holders.
func (r *referee) provenFatalf(format string, args ...any) {
	r.Helper()
	r.failNow(stall.Proof, format, args...)
}

func (r *referee) failNow(kind stall.FailureKind, format string, args ...any) {
	r.Helper()
	r.fail(kind, format, args...)
	runtime.Goexit()
}

// fail counts a failure against the backend, unless it is excused.
func (r *referee) fail(kind stall.FailureKind, format string, args ...any) {
	r.Helper()
	if !r.logIfExcused(kind, format, args...) {
		r.out.fail(r.heading(r.law, r.h.Seed), hintFor(r.id, format, args), format, args...)
	}
}

// relyOn declares that the following steps assume held is still valid. A failure after it expires
// proves nothing, so the case is then skipped. Each call replaces the previous lease.
func (r *referee) relyOn(held backend.Lease) { r.leaseEnd.Store(new(held.Until())) }

// tooLateReason says why a failure now is inconclusive (lease or time ran out), or returns "".
func (r *referee) tooLateReason() string {
	if end := r.leaseEnd.Load(); end != nil && !time.Now().Before(*end) {
		return "the calls were so slow that a term ended"
	}
	if r.h.allowanceUsedUp() {
		return timeUsedUpReason
	}
	return ""
}

// harnessFailed ends a case that has found a mistake of the harness. It does not blame the backend.
func (r *referee) harnessFailed(format string, args ...any) {
	r.Helper()
	r.abort("wrong harness: " + fmt.Sprintf(format, args...))
}

// harnessOrBackendFailed aborts the case when either the harness or the backend may be at fault.
func (r *referee) harnessOrBackendFailed(format string, args ...any) {
	r.Helper()
	r.abort("wrong harness or backend: " + fmt.Sprintf(format, args...))
}

// abort fails the test without blaming the backend for breaking a rule.
func (r *referee) abort(why string) {
	r.Helper()
	if !r.logIfExcused(stall.Timing, "%s", why) {
		r.TB.Errorf("%s", why)
	}
	r.end(report.Aborted(why))
}

// notChecked skips the rest of an inconclusive case, without failing the test.
func (r *referee) notChecked(why string) { r.end(report.Unchecked(why)) }

// end stops the case early, and records f as the reason why it was not checked.
func (r *referee) end(f report.Finding) {
	r.endMu.Lock()
	r.uncheckedFinding = f
	r.endMu.Unlock()
	runtime.Goexit()
}

// finalFinding returns the finding of a trial that is over.
func (r *referee) finalFinding() report.Finding {
	switch {
	case r.out.failed():
		return report.Finding{Result: report.Broken}
	case r.Skipped():
		return report.Aborted(report.SkippedByHarness)
	case r.tooSlowReason != "":
		return report.Unchecked(r.tooSlowReason)
	case r.excuse == stall.StalledTooOften:
		return report.Unchecked(machineStalled)
	case r.excuse == stall.TimeIsUp:
		return report.Aborted(report.OutOfTime)
	case r.inconclusiveReason != "":
		return report.Unchecked(r.inconclusiveReason)
	}
	return cmp.Or(r.uncheckedFinding, report.Finding{Result: report.Held})
}

// logIfExcused reports whether a stall or slow calls may have caused a failure, and if so logs it.
func (r *referee) logIfExcused(kind stall.FailureKind, format string, args ...any) bool {
	r.Helper()
	if r.h.watchdog.abandoned.Load() {
		return true // the watchdog has already judged the abandoned case
	}
	excused := r.excused(kind, args)
	if excused {
		why := cmp.Or(r.tooSlowReason, fmt.Sprint("longest stall of the machine: ", r.stall().Round(time.Millisecond)))
		r.Logf("not counted (%s): %s", why, fmt.Sprintf(format, args...))
	}
	return excused
}

// excused reports whether a failure is blamed on the machine or on slow calls. The trial's first
// failure decides that for the later ones, which may be its consequences. Proof is never excused.
func (r *referee) excused(kind stall.FailureKind, args []any) bool {
	if kind == stall.Proof {
		return false
	}
	r.excuseOnce.Do(func() {
		if kind == stall.Timing || r.stallExplains(args) {
			r.excuse = stall.ExcuseFor(r.trialNumber, r.stall(), r.earlierStall)
		}
		if r.h.pastDeadline() && !r.virtual {
			r.excuse = stall.TimeIsUp
		} else if r.excuse == stall.NoExcuse {
			r.tooSlowReason = r.tooLateReason()
		}
	})
	return r.hasExcuse()
}

// stallExplains reports whether the trial shows a way from a stall to a wrong answer. args are the
// arguments of the failure's message.
func (r *referee) stallExplains(args []any) bool {
	for _, arg := range args {
		err, isError := arg.(error)
		unanswered := isError && !backend.IsDefinite(err)
		// Another owner's request may have arrived late, and may not be undone yet.
		refusedForRival := errors.Is(err, backend.ErrHeld) && !r.history.RefusedWithoutRival()
		if unanswered || refusedForRival {
			return true
		}
	}
	mayBeSwept := r.needs&needCASStore != 0 && time.Since(r.began) > longTTL
	// A stall may leave a lease on so few nodes of a quorum that a tolerated fault ends it.
	mayBeLost := r.needs&needLeaseEndingFault != 0
	return mayBeSwept || mayBeLost || r.offSchedule.Load() || r.history.HasSplit() || r.history.LeaseRanOut(r.longTTL)
}

func (r *referee) hasExcuse() bool { return r.excuse != stall.NoExcuse || r.tooSlowReason != "" }

// noteViolation records what the history shows to be wrong. Only the first failure of a case decides
// which law it breaks.
func (r *referee) noteViolation(v *history.Violation) {
	r.violation = v
	if !r.out.failed() {
		r.law = cmp.Or(v.Law, r.law)
	}
}

// Advice for when nothing works, or the two clients do not see each other.
const (
	checkServerAdvice = "check that the server runs, and that Harness.New connects to it"
	checkPeerAdvice   = "check that Harness.Peer returns a client of the same store"
)
