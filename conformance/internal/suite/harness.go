package suite

import (
	"cmp"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Harness has the fields of conformance.Harness, which documents them, and the state of a run.
type Harness struct {
	New            func(t testing.TB) backend.Backend
	Peer           func(t testing.TB, b backend.Backend) backend.Backend
	Around         func(t *testing.T, run func(t *testing.T))
	Unfenced       bool
	NoExpiry       bool
	Wakes          bool
	Server         string
	Faults         Faults
	Term, Late     time.Duration
	Dir            string
	Seed           uint64
	ObservedExpiry bool
	Progress       bool
	LayerName      string // set only by RunLayer, whose caller can't change the harness

	terse           bool                 // print skip reasons only in the report, not per case
	sawEndlessLease bool                 // a lease of an earlier group did not expire
	deadline        time.Time            // the suite stops checking then; zero means no deadline
	stall           func() time.Duration // replaces the measurement of stalls, in tests

	hangLimit time.Duration // lets tests override how long a trial may hang until it is abandoned
	pace      measuredPace  // zero if it was not measured
	watchdog  *watchdog     // watches the current case

	allowance    *timeAllowance // shared by the whole run
	clockLag     *time.Duration // shared too; not zero once the store has followed its moved clock late
	allowanceEnd time.Time      // zero unless a runWithinAllowance case runs in real time
}

// withDefaults returns the harness with its defaults filled in.
func (h Harness) withDefaults() Harness {
	h.Dir = cmp.Or(h.Dir, os.Getenv("DISTMUTEX_CONFORMANCE_DIR"))
	if h.Seed == 0 {
		h.Seed, _ = strconv.ParseUint(os.Getenv("DISTMUTEX_CONFORMANCE_SEED"), 10, 64)
	}
	h.Seed = cmp.Or(h.Seed, rand.Uint64N(1_000_000_000)+1)
	h.Term = cmp.Or(h.Term, shortTTL)
	h.watchdog = new(watchdog)
	h.allowance = cmp.Or(h.allowance, new(timeAllowance))
	h.clockLag = cmp.Or(h.clockLag, new(time.Duration))
	return h
}

// measuredPace holds the measurements from which the duration of a run is estimated.
type measuredPace struct {
	callTime  time.Duration // the typical duration of one call
	setupTime time.Duration // the time to make and first use the clients of a case
	lateness  time.Duration // how long a key was seen to stay locked after its term
	lacks     needs         // features the backend lacks; cases that need them end at once
}

// exceedsLate reports whether a key that stayed locked for over after its term shows that
// Harness.Late is too small. With ObservedExpiry, the term begins one call later.
func (h Harness) exceedsLate(over time.Duration) bool {
	return over > h.Late+briefWait+2*h.pace.callTime
}

// expectedLate returns how late the store is expected to end a term: Harness.Late, unless the store
// was seen to be later. It only says how long cases wait, and not what they accept.
func (h Harness) expectedLate() time.Duration {
	if h.exceedsLate(h.pace.lateness) {
		return h.pace.lateness + h.Term
	}
	return h.Late
}

func (h Harness) pastDeadline() bool { return !h.deadline.IsZero() && !time.Now().Before(h.deadline) }

// trialTimeout returns the time limit for one run of a case. It allows for a thousand sequential
// calls, which is more than any case makes.
func (h Harness) trialTimeout() time.Duration { return caseTimeout + 100*h.Term + 1000*h.pace.callTime }
