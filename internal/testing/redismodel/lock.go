// Package redismodel is a model of one lock on a Redis server, for tests in virtual time: what the
// server stores, and what the scripts acquire, renew, park and release do with it
// (doc/dev/formats/wire.md). A test of package redis compares it with those scripts on real
// servers.
//
// It has no clock and no mutex. All times are readings of the server's clock, counted from an
// arbitrary origin.
package redismodel

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Lock is what a server stores for one key, whose owners are of type O. The zero value is a free
// lock, and a copy is a snapshot.
type Lock[O comparable] struct {
	Holder O             // zero if the lock is free, or readers have it
	Ends   time.Duration // when the lock expires; with readers, when the last term ends

	ReadersToken backend.Token // zero if there are no readers
	readers      []entry[O]

	Park Park // zero if the lock is not parked

	Counter     backend.Token // the last token given out; zero if there is no counter
	CounterEnds time.Duration

	tombstones []entry[O]
}

// Park is the record of a parked lock. Lock.Ends is no earlier than the park's Ends and TermEnds.
type Park struct {
	Token    backend.Token
	Ends     time.Duration
	TermEnds time.Duration // the end of the holder's own term
}

// entry is a reader or a tombstone.
type entry[O comparable] struct {
	owner O
	ends  time.Duration
}

// Term holds the timing of a grant or renewal: it starts at Now and lasts for TTL. The token
// counter is kept for CounterLife longer.
type Term struct {
	Now, TTL, CounterLife time.Duration
}

// Outcome is the reply to a renewal or a release.
type Outcome int

const (
	Done  Outcome = iota
	Free          // nobody holds the lock
	Taken         // another owner holds it
)

// At removes everything that has expired by now, and returns l. Call At first, since the other
// methods assume that expired state is gone.
func (l *Lock[O]) At(now time.Duration) *Lock[O] {
	if l.Ends <= now {
		l.Delete()
	}
	l.dropReaders(func(r entry[O]) bool { return r.ends <= now })
	if l.Park.Ends <= now {
		l.Park = Park{}
	}
	if l.CounterEnds <= now {
		l.Counter, l.CounterEnds = 0, 0
	}
	return l
}

// IsFree reports whether nobody holds the lock.
func (l *Lock[O]) IsFree() bool {
	var nobody O
	return l.Holder == nobody && len(l.readers) == 0
}

// Delete frees the lock, whoever holds it.
func (l *Lock[O]) Delete() {
	var nobody O
	l.Holder, l.Ends, l.Park = nobody, 0, Park{}
	l.ReadersToken, l.readers = 0, nil
}

// Refuses reports whether the server would refuse an acquire by o. If it returns false, call Grant
// to apply the acquire.
func (l *Lock[O]) Refuses(o O, now time.Duration) bool {
	return l.checkHolder(o) == Taken || l.HasTombstone(o, now)
}

// Grant gives the lock to o, and returns the lease's range of tokens, from first up to token.
// proposed is the client's proposed token, which the caller must have passed through Clamp. Grant
// uses proposed only for a new grant.
func (l *Lock[O]) Grant(o O, t Term, floor, proposed backend.Token) (token, first backend.Token) {
	token = max(l.Counter, floor)
	if l.IsFree() || l.Counter == 0 {
		token = max(l.Counter+1, proposed, token)
	}
	first = token
	if l.Counter > 0 {
		first = min(l.Counter+1, token)
	}
	l.startTerm(t, token)
	l.Holder = o
	return token, first
}

// Clamp limits the token that a client proposes to the server's clock plus or minus reach, in
// microseconds.
func Clamp(proposed, clock backend.Token, reach time.Duration) backend.Token {
	by := backend.Token(reach.Microseconds())
	return max(min(proposed, clock+by), clock-by)
}

// Renew starts a new term if o holds the lock, and raises the token counter to at least token.
func (l *Lock[O]) Renew(o O, t Term, token backend.Token) Outcome {
	outcome := l.checkHolder(o)
	if outcome == Done {
		l.startTerm(t, token)
	}
	return outcome
}

// IsParked reports whether the lock is parked.
func (l *Lock[O]) IsParked() bool { return l.Park != Park{} }

// ParkFor keeps o's lock for at least t.TTL. It saves the end of the holder's own term, unchanged,
// in Park.TermEnds.
func (l *Lock[O]) ParkFor(o O, t Term, token backend.Token) Outcome {
	outcome := l.checkHolder(o)
	if outcome == Done {
		if !l.IsParked() {
			l.Park.TermEnds = l.Ends
		}
		l.Park.Token, l.Park.Ends = token, max(l.Park.Ends, t.Now+t.TTL)
		l.extend(t, token)
	}
	return outcome
}

// EndPark shortens a parked lock to the holder's own term, as a revocation does.
func (l *Lock[O]) EndPark() {
	if l.IsParked() {
		l.Ends, l.Park = l.Park.TermEnds, Park{}
	}
}

// Release frees the lock if it is the owner's.
func (l *Lock[O]) Release(o O) Outcome {
	outcome := l.checkHolder(o)
	if outcome == Done {
		l.Delete()
	}
	return outcome
}

// ShortenCounter makes the token counter expire no later than keep after the server's clock reaches
// the last token. Tokens are timestamps, and clock is the current time expressed as a token. Call
// ShortenCounter only after a Release that has freed the lock.
func (l *Lock[O]) ShortenCounter(now time.Duration, clock backend.Token, keep time.Duration) {
	ahead := time.Duration(max(l.Counter-clock, 0)) * time.Microsecond
	l.CounterEnds = min(l.CounterEnds, now+ahead+keep)
}

// AddTombstone makes acquires of the owner fail until the given time.
func (l *Lock[O]) AddTombstone(o O, until time.Duration) {
	// Clip makes append copy the slice, so that earlier copies of the Lock stay unchanged.
	l.tombstones = append(slices.Clip(l.tombstones), entry[O]{o, until})
}

// HasTombstone reports whether o has an unexpired tombstone: a record of its release, which makes
// the server refuse its acquires.
func (l *Lock[O]) HasTombstone(o O, now time.Duration) bool {
	return slices.ContainsFunc(l.tombstones, func(t entry[O]) bool { return t.owner == o && t.ends > now })
}

func (l *Lock[O]) checkHolder(o O) Outcome {
	switch {
	case l.IsFree():
		return Free
	case l.Holder != o:
		return Taken
	}
	return Done
}

func (l *Lock[O]) startTerm(t Term, token backend.Token) {
	if l.IsParked() {
		l.Park.TermEnds = max(l.Park.TermEnds, t.Now+t.TTL)
	}
	l.extend(t, token)
}

// extend prolongs the lock and its token counter to cover the term t, and raises the counter to
// token. It never shortens a term, and never lowers the counter.
func (l *Lock[O]) extend(t Term, token backend.Token) {
	l.Ends = max(l.Ends, t.Now+t.TTL)
	l.Counter, l.CounterEnds = max(l.Counter, token), max(l.CounterEnds, t.Now+t.TTL+t.CounterLife)
}
