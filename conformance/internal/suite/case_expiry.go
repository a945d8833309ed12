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

// A backend that reads a lease and then writes it looks right, unless the lease expires between the two steps.
// These cases judge only what no delay explains. An error of the store ends their work on a key, and fails nothing.
var expiryChecks = []check{
	{"expiry/calls", 3, "A call that meets the end of its lease's term takes nothing from the next holder.", expiry | lengthy, expiryCalls},
	{"expiry/retaken", 1, "A key that is taken again after its lease has expired stays locked for the new term.", expiry | simulating, expiryRetaken},
}

// The size of expiry/calls.
const (
	aimLanes  = 64               // at most; each lane has one key at a time
	aimRounds = 10               // of each lane, once it has found the moment at which the store ends a term
	aimTime   = 30 * time.Second // in real time; only a store that is slow, or frees keys seconds late, takes that long
	nearTries = 5                // of each call, for the report to count it as checked
	rivalAsks = 32               // at most, in one round
)

// shooter makes one kind of call at about the moments at which the store ends terms.
type shooter struct {
	leaseCall
	near atomic.Int64 // how many calls were seen to come just before that moment, where two steps do harm
}

// aiming is the plan of expiry/calls.
type aiming struct {
	*trial
	suspects
	roundTrip time.Duration
	term      time.Duration
	period    time.Duration // from one round of a lane to the next
	lanes     int           // for each call
	rounds    int
}

func expiryCalls(t *trial) {
	calls := leaseCalls(t)
	a := planAiming(t, len(calls))
	if a.rounds == 0 {
		t.notChecked("the store is too slow for calls at the end of a term")
	}
	defer a.blame(t)

	l := newLoad(t, 0, aimTime)
	begin := time.Now()
	shooters := make([]shooter, len(calls))
	var lanes []func()
	for i, call := range calls {
		shooters[i].leaseCall = call
	}
	for i := range a.lanes * len(calls) {
		// The lanes take turns, so that their calls don't wait for each other.
		first := begin.Add(a.term * time.Duration(i) / time.Duration(a.lanes*len(calls)))
		lanes = append(lanes, func() { a.lane(l, &shooters[i%len(calls)], first) })
	}
	l.together(lanes...)

	var missed []string
	for i := range shooters {
		if s := &shooters[i]; s.near.Load() < nearTries {
			missed = append(missed, s.String())
		}
	}
	if len(missed) > 0 {
		t.seen.WouldPass = fmt.Sprintf("a read and then a write in %s, since too few calls came near the end of a term", strings.Join(missed, ", "))
	}
}

func planAiming(t *trial, calls int) *aiming {
	a := &aiming{trial: t, roundTrip: roundTrip(t)}
	a.term = termFor(t, a.roundTrip)
	limit := aimTime
	if t.virtual { // waiting costs nothing
		limit = t.h.caseBudget() * 9 / 10
	}
	a.rounds, a.period = roundsOfLane(a.term, t.late, a.roundTrip, limit)
	a.lanes = 1
	if a.roundTrip > 0 {
		// A round takes about ten calls, so this many lanes keep two calls in flight.
		a.lanes = max(min(int(a.term/(5*a.roundTrip)), aimLanes)/calls, 2)
	}
	return a
}

// roundsOfLane returns how many rounds a lane plays within a limit, and the time from one to the next.
func roundsOfLane(term, late, roundTrip, limit time.Duration) (rounds int, period time.Duration) {
	// A store that sweeps, or counts in seconds, should end a lane's terms equally late in each round.
	unit := 100 * time.Millisecond
	if late >= time.Second/2 {
		unit = time.Second
	}
	period = (term + late + 20*roundTrip).Truncate(unit) + unit
	if roundTrip == 0 { // nothing can come between two steps, so more would show no more
		return 2, period
	}
	return min(aimRounds+bits.Len64(uint64(late/roundTrip)), int(limit/period)), period
}

// lane finds the moment at which the store ends a term, and keeps aiming at it. It aims later after a call that
// came in time, and earlier after one that came too late.
func (a *aiming) lane(l *load, s *shooter, first time.Time) {
	aim := a.late / 2                     // after the end of the term
	step := a.late/4 + time.Millisecond/2 // a real timer may be a millisecond late
	end := first.Add(time.Duration(a.rounds) * a.period)
	var previous *duel
	for at := first; at.Before(end); at = at.Add(a.period) {
		if l.stopped.Load() || l.outOfTime() || time.Now().After(end) {
			return
		}
		sleepUntil(at)
		d := newDuel(a.trial, s.leaseCall, a.term, a.roundTrip)
		a.about(d.key, func() { d.play(aim) })
		if d.unanswered {
			return
		}
		if previous != nil && (d.justBefore(previous) || previous.justBefore(d)) {
			s.near.Add(1)
		}
		previous = d
		move := step + upTo(a.roundTrip)
		if d.cameLate() {
			move = -move
		}
		aim += move
		step /= 2
	}
}

// duel is one round of expiry/calls: the holder makes a call at the end of its term, while a rival keeps asking.
type duel struct {
	t         *trial
	call      leaseCall
	key       string
	term      time.Duration
	roundTrip time.Duration

	aim    time.Duration // how long after the end of its term the holder meant to call
	called time.Time     // when the holder's call began
	answer error         // of that call
	kept   backend.Lease // what that call says is still locked for the holder, if anything

	refused time.Time     // when the rival was last refused
	rival   backend.Lease // its grant, if any

	unanswered bool // a call had no definite answer
}

func newDuel(t *trial, call leaseCall, term, roundTrip time.Duration) *duel {
	return &duel{t: t, call: call, key: newKey(t), term: term, roundTrip: roundTrip}
}

// play makes the holder's call that long after the end of its term.
func (d *duel) play(aim time.Duration) {
	t := d.t
	d.aim = aim
	want := t.lease(d.term)
	want.Key, want.Reader = d.key, d.call.reader
	held, err := attemptOnce(t, t.b, want)
	if err != nil {
		d.unanswered = true
		return
	}
	if t.h.ObservedExpiry {
		d.ask()
	}
	at := held.Start.Add(held.TTL + aim)
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		sleepUntil(at)
		d.called = time.Now()
		d.kept, d.answer = d.call.make(t, held)
	}()
	sleepUntil(at.Add(-d.roundTrip - upTo(d.roundTrip)))
	d.keepAsking(returned)
	<-returned

	defer giveUp(t.ctx, t.b, held)
	if d.kept.Owner != "" && d.kept.Owner != held.Owner {
		defer giveUp(t.ctx, t.b, d.kept)
	}
	if d.answer != nil && !backend.IsDefinite(d.answer) {
		d.unanswered = true
	}
	if d.rivalWon() {
		defer giveUp(t.ctx, t.peer, d.rival)
		d.judge()
	}
}

// keepAsking has the rival ask until it has the key, or was refused after the holder's call had returned.
func (d *duel) keepAsking(returned <-chan struct{}) {
	pause := max(d.roundTrip/8, 50*time.Microsecond) // so that a virtual clock moves
	last := false
	for n := 0; n < rivalAsks && !last && !d.rivalWon() && !d.unanswered; n++ {
		select {
		case <-returned:
			last = true
		default:
		}
		began := time.Now()
		d.ask()
		sleepUntil(began.Add(pause))
	}
}

func (d *duel) ask() {
	switch got, err := take(d.t, d.t.peer, d.key, long); {
	case err == nil:
		d.rival = got
	case errors.Is(err, backend.ErrHeld):
		d.refused = time.Now()
	default:
		d.unanswered = true
	}
}

func (d *duel) rivalWon() bool { return d.rival.TTL > 0 }

// cameLate reports whether the term was over when the holder's call arrived. Its answer alone may not tell, since
// a Release without a token is always nil.
func (d *duel) cameLate() bool {
	return d.answer != nil || d.rivalWon() && d.rival.Start.Before(d.called)
}

// cameNear reports whether the term was seen to end shortly before the holder's call arrived.
func (d *duel) cameNear() bool {
	return d.cameLate() && d.rivalWon() && d.roundTrip > 0 && d.called.Sub(d.refused) < 2*d.roundTrip
}

// justBefore reports whether the holder's call came in time, but at most a round trip before the term ended. A call
// that comes in time hides that moment, so it takes another round, whose call only just missed it.
func (d *duel) justBefore(other *duel) bool {
	return !d.cameLate() && other.cameNear() && other.aim-d.aim <= d.roundTrip
}

// judge checks that the rival's lease is whole.
func (d *duel) judge() {
	t := d.t
	fail := func(harm string) {
		if time.Now().Before(d.rival.Until()) {
			t.provenf("the holder called %s as its term ended, and a rival was granted the key. Then %s", d.call, harm)
		}
	}
	if d.answer == nil && d.kept.TTL > 0 && time.Now().Before(d.kept.Until()) {
		fail("both had it, since the holder's call succeeded too")
	}
	if third, err := take(t, t.peer, d.key, long); err == nil {
		defer giveUp(t.ctx, t.peer, third)
		fail("a third owner was granted it too")
	}
	if d.call.verb == "Describe" {
		seen, err := backend.Resolve(raw(t.peer)).Inspect(t.ctx, d.key)
		if err == nil && seen.Holder != nil && *seen.Holder == parker {
			fail("Inspect described the rival's lease as the previous holder's")
		}
	}
	renewed := d.rival
	renewed.Start = time.Now()
	if errors.Is(t.peer.Renew(t.ctx, renewed), backend.ErrLost) {
		fail("the rival's Renew returned ErrLost")
	}
}

// The size of expiry/retaken. A cleaner needs a round trip for each expired key, so with many keys it is still at
// work when one of them is taken again.
const (
	retakenKeys  = 200
	retakenPause = 6 * time.Second  // at most, between two leases of a key
	retakenTime  = 65 * time.Second // so that a cleaner which runs once a minute is seen
)

func expiryRetaken(t *trial) {
	trip := roundTrip(t)
	keys := retakenKeys
	if trip == 0 { // only a cleaner that pauses between its steps can do harm
		keys /= 20
	}
	var s suspects
	defer s.blame(t)
	l := newLoad(t, 0, retakenTime/2)
	began := time.Now()
	goesOn := func() bool { return time.Since(began) < retakenTime && !l.stopped.Load() && !l.outOfTime() }
	var watched atomic.Int64 // the time at which the last lease was seen to hold
	var lanes []func()
	for i := range keys {
		key := newKey(t)
		pause := func(atLeast time.Duration) {
			time.Sleep(atLeast + upTo(retakenPause))
			if i%3 == 0 {
				sleepUntilTick(t, trip)
			}
		}
		lanes = append(lanes, func() {
			for pause(0); goesOn(); pause(t.late) {
				s.about(key, func() {
					if staysLocked(t, key, termFor(t, trip)) {
						watched.Store(int64(time.Since(began)))
					}
				})
			}
		})
	}
	l.together(lanes...)
	t.seen.WouldPass = "a cleaner that frees a new holder, since calls take no time"
	if trip > 0 {
		t.seen.WouldPass = fmt.Sprintf("a cleaner that frees a new holder, if it runs less often than every %v, or deletes in one batch between whole seconds",
			min(time.Duration(watched.Load()), time.Minute).Truncate(time.Second))
	}
}

// sleepUntilTick sleeps until about a whole number of seconds after the clients were made, when the timer of most
// cleaners fires. One that deletes in one batch does harm only for a round trip, which a random time hardly ever hits.
func sleepUntilTick(t *trial, roundTrip time.Duration) {
	tick := t.began.Add(time.Since(t.began).Truncate(time.Second) + time.Second)
	sleepUntil(tick.Add(upTo(4*roundTrip) - roundTrip))
}

// staysLocked takes a key, checks it late in its term, and lets it expire. It reports whether a rival was refused.
func staysLocked(t *trial, key string, term time.Duration) bool {
	held, err := take(t, t.b, key, term)
	if err != nil {
		return false
	}
	sleepUntil(held.Start.Add(held.TTL * 2 / 3))
	_, err = take(t, t.peer, key, term)
	if err == nil && time.Now().Before(held.Until()) {
		t.provenf("a key whose earlier leases had expired was granted to another owner %v before the end of its holder's validity",
			time.Until(held.Until()).Round(time.Millisecond))
	}
	sleepUntil(held.Start.Add(held.TTL))
	return errors.Is(err, backend.ErrHeld)
}

// termFor returns a term that is short, but long enough for several calls.
func termFor(t *trial, roundTrip time.Duration) time.Duration {
	return min(roomyTerm(t.short, roundTrip), t.long)
}

func roomyTerm(shortest, roundTrip time.Duration) time.Duration {
	return max(shortest, (10 * roundTrip).Round(time.Millisecond))
}
