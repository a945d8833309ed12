package conformance

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"
)

// referee is the testing.TB of a trial. It decides whether a failure is the backend's, the harness's
// or the machine's, and prints the broken rule first.
type referee struct {
	testing.TB
	check
	h       Harness
	out     *output
	virtual bool // waiting costs no time

	number       int                  // counts the trials of the case, from 1
	stall        func() time.Duration // returns the machine's longest stall in this trial
	earlierStall time.Duration        // the longest stall in the trials before
	decide       sync.Once
	excuse       excuse // for the first failure

	found *violation // what the history shows to be wrong
	why   string     // why nothing could be checked
}

func (r *referee) Logf(format string, args ...any) {
	r.Helper()
	r.out.log(format, args...)
}

func (r *referee) Errorf(format string, args ...any) {
	r.Helper()
	law := r.breaks()
	heading := fmt.Sprintf("broken rule %s: %s\npart of law %d, %s; seed %d", r.id, r.rule, law, laws[law-1].name, r.h.Seed)
	r.fail(heading, format, args...)
}

func (r *referee) Fatalf(format string, args ...any) {
	r.Helper()
	r.Errorf(format, args...)
	runtime.Goexit()
}

// harnessFailed ends a case whose fault did not do what it says. It does not blame the backend.
func (r *referee) harnessFailed(format string, args ...any) {
	r.Helper()
	r.fail("wrong harness: nothing was checked in "+r.id, format, args...)
	runtime.Goexit()
}

// notChecked ends a case that can't be judged.
func (r *referee) notChecked(why string) {
	r.why = why
	runtime.Goexit()
}

// fail fails the test, unless the failure is excused. Then it only logs it.
func (r *referee) fail(heading, format string, args ...any) {
	r.Helper()
	if r.excused() {
		r.Logf("not counted (longest stall of the machine: %v): %s", r.stall().Round(time.Millisecond), fmt.Sprintf(format, args...))
		return
	}
	r.out.fail(heading, format, args...)
}

// excused reports whether the trial's failures are put down to the machine. Its first failure
// decides, since the others may follow from it.
func (r *referee) excused() bool {
	r.decide.Do(func() {
		switch {
		case r.found != nil && r.found.call == nil: // no stall explains two holders, or tokens that go back
		case r.h.pastDeadline() && !r.virtual:
			r.excuse = timeIsUp
		default:
			r.excuse = excuseFor(r.number, r.stall(), r.earlierStall)
		}
	})
	return r.excuse != noExcuse
}

// breaks is the law that the case has seen broken, if any.
func (r *referee) breaks() int {
	if r.found != nil && r.found.law > 0 {
		return r.found.law
	}
	return r.law
}
