package suite

import (
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A backend that reads a lease and then writes it looks correct, unless the lease expires between
// the two steps. These cases fail only on results that no delay can explain. If the store returns
// an error, the case just stops testing that key.
var expiryChecks = []check{
	{"expiry/calls", lawOwnership, "A call that meets the end of its lease's term takes nothing from the next holder.", needExpiry | runInBackground, expiryCalls},
	{"expiry/retaken", lawExclusion, "A key that is taken again after its lease has expired stays locked for the new term.", needExpiry | needVirtualTime, expiryRetaken},
}

// These set the size of the load in the case expiry/calls.
const (
	maxRaceLanes       = 64               // a lane is a goroutine with one key at a time
	raceRounds         = 10               // per lane, plus the rounds to find the expiry time
	raceTimeLimit      = 30 * time.Second // real time; only a slow or late store needs it all
	minCallsNearExpiry = 5                // with fewer, a method is reported as not checked
	maxRivalAttempts   = 32               // per round
)

// racingCall is one kind of call that the case races against the expiry of leases.
type racingCall struct {
	leaseCall
	callsNearExpiry atomic.Int64 // calls just before the expiry, which expose a non-atomic write
}

// racePlan holds the timing and concurrency with which calls are raced against lease expiry.
type racePlan struct {
	*trial
	failedKeyTracker
	roundTrip    time.Duration
	term         time.Duration
	period       time.Duration // the time between two rounds of a lane
	lanesPerCall int
	rounds       int
}

func expiryCalls(t *trial) {
	calls := leaseCalls(t)
	a := planRaces(t, len(calls))
	if a.rounds == 0 {
		t.notChecked("the store is too slow for calls at the end of a term")
	}
	defer a.showFailedKey(t)

	l := newLoad(t, 0, raceTimeLimit)
	begin := time.Now()
	racers := make([]racingCall, len(calls))
	var lanes []func()
	for i, call := range calls {
		racers[i].leaseCall = call
	}
	for i := range a.lanesPerCall * len(calls) {
		// Stagger the goroutines, so that their calls don't wait for each other.
		first := begin.Add(a.term * time.Duration(i) / time.Duration(a.lanesPerCall*len(calls)))
		lanes = append(lanes, func() { a.runLane(l, &racers[i%len(calls)], first) })
	}
	l.runAll(lanes...)

	var missed []string
	for i := range racers {
		if s := &racers[i]; s.callsNearExpiry.Load() < minCallsNearExpiry {
			missed = append(missed, s.String())
		}
	}
	if len(missed) > 0 {
		t.seen.WouldPass = fmt.Sprintf("a read and then a write in %s, since too few calls came near the end of a term", strings.Join(missed, ", "))
	}
}

func planRaces(t *trial, calls int) *racePlan {
	a := &racePlan{trial: t, roundTrip: roundTrip(t)}
	a.term = termFor(t, a.roundTrip)
	limit := raceTimeLimit
	if t.virtual { // virtual time passes instantly, so use most of the trial's time-out
		limit = t.h.trialTimeout() * 9 / 10
	}
	a.rounds, a.period = planRaceRounds(a.term, t.allowedLate, a.roundTrip, limit)
	a.lanesPerCall = 1
	if a.roundTrip > 0 {
		// A round makes about ten calls per term. Aim for two calls in flight on average.
		a.lanesPerCall = max(min(int(a.term/(5*a.roundTrip)), maxRaceLanes)/calls, 2)
	}
	return a
}

// planRaceRounds returns how many races one goroutine runs within limit, and their interval.
func planRaceRounds(term, late, roundTrip, limit time.Duration) (rounds int, period time.Duration) {
	// Round the period up, so that every round meets the store's expiry timer at the same phase. A
	// store with periodic or whole-second expiry is then equally late in each round.
	unit := 100 * time.Millisecond
	if late >= time.Second/2 {
		unit = time.Second
	}
	period = (term + late + 20*roundTrip).Truncate(unit) + unit
	if roundTrip == 0 { // instant calls leave no gap for a race, so two rounds are enough
		return 2, period
	}
	return min(raceRounds+bits.Len64(uint64(late/roundTrip)), int(limit/period)), period
}

// runLane repeatedly races a call against a lease's expiry, homing in on the exact moment. If a
// call beat the expiry, the next call is sent later in the term; otherwise it is sent earlier.
func (a *racePlan) runLane(l *loadLoop, s *racingCall, first time.Time) {
	offset := a.allowedLate / 2                  // counted from the end of the term
	step := a.allowedLate/4 + time.Millisecond/2 // a real timer may be a millisecond late
	end := first.Add(time.Duration(a.rounds) * a.period)
	var previous *expiryRace
	for at := first; at.Before(end); at = at.Add(a.period) {
		if l.stopped.Load() || l.outOfTime() || time.Now().After(end) {
			return
		}
		sleepUntil(at)
		d := newExpiryRace(a.trial, s.leaseCall, a.term, a.roundTrip)
		a.track(d.key, func() { d.play(offset) })
		if d.unanswered {
			return
		}
		if previous != nil && (d.justBefore(previous) || previous.justBefore(d)) {
			s.callsNearExpiry.Add(1)
		}
		previous = d
		move := step + randomUpTo(a.roundTrip)
		if d.cameLate() {
			move = -move
		}
		offset += move
		step /= 2
	}
}

// expiryRace is one round: the holder makes a call as its term ends, while a rival tries Acquire.
type expiryRace struct {
	t         *trial
	call      leaseCall
	key       string
	term      time.Duration
	roundTrip time.Duration

	offset   time.Duration // how long after the end of its term the holder meant to call
	calledAt time.Time     // when the holder's call began
	callErr  error         // the result of the holder's call
	kept     backend.Lease // the lease that the holder's call claims to have kept, if any

	rivalRefusedAt time.Time     // the time of the last refusal
	rivalGrant     backend.Lease // zero if the rival did not get the key

	unanswered bool // a call had no definite answer
}

func newExpiryRace(t *trial, call leaseCall, term, roundTrip time.Duration) *expiryRace {
	return &expiryRace{t: t, call: call, key: newKey(t), term: term, roundTrip: roundTrip}
}

// play makes the holder's call at the given offset from the end of its term.
func (d *expiryRace) play(offset time.Duration) {
	t := d.t
	d.offset = offset
	want := t.newLease(d.term)
	want.Key, want.Reader = d.key, d.call.reader
	held, err := attemptOnce(t, t.b, want)
	if err != nil {
		d.unanswered = true
		return
	}
	if t.h.ObservedExpiry {
		d.askAsRival()
	}
	at := held.Start.Add(held.TTL + offset)
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		sleepUntil(at)
		d.calledAt = time.Now()
		d.kept, d.callErr = d.call.send(t, held)
	}()
	sleepUntil(at.Add(-d.roundTrip - randomUpTo(d.roundTrip)))
	d.keepAsking(returned)
	<-returned

	defer releaseQuietly(t.ctx, t.b, held)
	if d.kept.Owner != "" && d.kept.Owner != held.Owner {
		defer releaseQuietly(t.ctx, t.b, d.kept)
	}
	if d.callErr != nil && !backend.IsDefinite(d.callErr) {
		d.unanswered = true
	}
	if d.rivalWon() {
		defer releaseQuietly(t.ctx, t.peer, d.rivalGrant)
		d.judge()
	}
}

// keepAsking retries the rival's Acquire until it wins, or once more after the holder's call ends.
func (d *expiryRace) keepAsking(returned <-chan struct{}) {
	pause := max(d.roundTrip/8, 50*time.Microsecond) // never 0, or a virtual clock would stop
	last := false
	for n := 0; n < maxRivalAttempts && !last && !d.rivalWon() && !d.unanswered; n++ {
		select {
		case <-returned:
			last = true
		default:
		}
		began := time.Now()
		d.askAsRival()
		sleepUntil(began.Add(pause))
	}
}

func (d *expiryRace) askAsRival() {
	switch got, err := acquireOnce(d.t, d.t.peer, d.key, longTTL); {
	case err == nil:
		d.rivalGrant = got
	case errors.Is(err, backend.ErrHeld):
		d.rivalRefusedAt = time.Now()
	default:
		d.unanswered = true
	}
}

func (d *expiryRace) rivalWon() bool { return d.rivalGrant.TTL > 0 }

// cameLate reports whether the lease had expired when the holder's call arrived. The call's result
// alone may not show that, since a Release without a token always returns nil.
func (d *expiryRace) cameLate() bool {
	return d.callErr != nil || d.rivalWon() && d.rivalGrant.Start.Before(d.calledAt)
}

// justMissedExpiry reports whether the lease expired shortly before the holder's call arrived.
func (d *expiryRace) justMissedExpiry() bool {
	return d.cameLate() && d.rivalWon() && d.roundTrip > 0 && d.calledAt.Sub(d.rivalRefusedAt) < 2*d.roundTrip
}

// justBefore reports whether the holder's call arrived at most a round trip before the expiry. The
// moment of expiry is estimated from other, a round whose call arrived just too late.
func (d *expiryRace) justBefore(other *expiryRace) bool {
	return !d.cameLate() && other.justMissedExpiry() && other.offset-d.offset <= d.roundTrip
}

// judge checks that the holder's call has not harmed the rival's lease.
func (d *expiryRace) judge() {
	t := d.t
	fail := func(harm string) {
		if time.Now().Before(d.rivalGrant.Until()) {
			t.provenFatalf("the holder called %s as its term ended, and a rival was granted the key. Then %s", d.call, harm)
		}
	}
	if d.callErr == nil && d.kept.TTL > 0 && time.Now().Before(d.kept.Until()) {
		fail("both had it, since the holder's call succeeded too")
	}
	if third, err := acquireOnce(t, t.peer, d.key, longTTL); err == nil {
		defer releaseQuietly(t.ctx, t.peer, third)
		fail("a third owner was granted it too")
	}
	if d.call.verb == "Describe" {
		seen, err := stackOf(t.peer).Inspect(t.ctx, d.key)
		if err == nil && seen.Holder != nil && *seen.Holder == parkingHolder {
			fail("Inspect described the rival's lease as the previous holder's")
		}
	}
	renewed := d.rivalGrant
	renewed.Start = time.Now()
	if errors.Is(t.peer.Renew(t.ctx, renewed), backend.ErrLost) {
		fail("the rival's Renew returned ErrLost")
	}
}

// These set the size of the case expiry/retaken. It uses many keys, so that a store's cleanup job,
// which needs a round trip per expired key, is still running when a key is acquired again.
const (
	reacquireKeyCount = 200
	maxReacquirePause = 6 * time.Second  // the longest gap between two leases of a key
	reacquireRunTime  = 65 * time.Second // long enough to catch a cleaner that runs once a minute
)

func expiryRetaken(t *trial) {
	trip := roundTrip(t)
	keys := reacquireKeyCount
	if trip == 0 { // with instant calls, only a cleanup job that sleeps can race with Acquire
		keys /= 20
	}
	var s failedKeyTracker
	defer s.showFailedKey(t)
	l := newLoad(t, 0, reacquireRunTime/2)
	began := time.Now()
	goesOn := func() bool { return time.Since(began) < reacquireRunTime && !l.stopped.Load() && !l.outOfTime() }
	var watched atomic.Int64 // the time from began to the last successful check
	var lanes []func()
	for i := range keys {
		key := newKey(t)
		pause := func(atLeast time.Duration) {
			time.Sleep(atLeast + randomUpTo(maxReacquirePause))
			if i%3 == 0 {
				sleepUntilTick(t, trip)
			}
		}
		lanes = append(lanes, func() {
			for pause(0); goesOn(); pause(t.allowedLate) {
				s.track(key, func() {
					if staysLocked(t, key, termFor(t, trip)) {
						watched.Store(int64(time.Since(began)))
					}
				})
			}
		})
	}
	l.runAll(lanes...)
	t.seen.WouldPass = "a cleaner that frees a new holder, since calls take no time"
	if trip > 0 {
		t.seen.WouldPass = fmt.Sprintf("a cleaner that frees a new holder, if it runs less often than every %v, or deletes in one batch between whole seconds",
			min(time.Duration(watched.Load()), time.Minute).Truncate(time.Second))
	}
}

// sleepUntilTick sleeps until the clients' age is about a whole number of seconds, which is when
// most cleanup jobs run. A job that deletes expired keys in one batch can race with an Acquire only
// during one round trip, and a random sleep would almost always miss that moment.
func sleepUntilTick(t *trial, roundTrip time.Duration) {
	tick := t.began.Add(time.Since(t.began).Truncate(time.Second) + time.Second)
	sleepUntil(tick.Add(randomUpTo(4*roundTrip) - roundTrip))
}

// staysLocked takes a key, checks it late in its term, and lets it expire. It reports whether a
// rival was refused.
func staysLocked(t *trial, key string, term time.Duration) bool {
	held, err := acquireOnce(t, t.b, key, term)
	if err != nil {
		return false
	}
	sleepUntil(held.Start.Add(held.TTL * 2 / 3))
	_, err = acquireOnce(t, t.peer, key, term)
	if err == nil && time.Now().Before(held.Until()) {
		t.provenFatalf("a key whose earlier leases had expired was granted to another owner %v before the end of its holder's validity",
			time.Until(held.Until()).Round(time.Millisecond))
	}
	sleepUntil(held.Start.Add(held.TTL))
	return errors.Is(err, backend.ErrHeld)
}

// termFor returns a term that is short, but long enough for several calls.
func termFor(t *trial, roundTrip time.Duration) time.Duration {
	return min(termForRoundTrip(t.shortTTL, roundTrip), t.longTTL)
}

func termForRoundTrip(shortest, roundTrip time.Duration) time.Duration {
	return max(shortest, (10 * roundTrip).Round(time.Millisecond))
}
