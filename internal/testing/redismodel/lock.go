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
	Ends   time.Duration // with readers, the latest end of their terms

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

// At removes what has expired by now, and returns l. The other methods rely on that.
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

// Refuses reports whether an acquire by the owner fails. If it does not, call Grant to apply the
// acquire.
func (l *Lock[O]) Refuses(o O, now time.Duration) bool {
	return l.checkHolder(o) == Taken || l.HasTombstone(o, now)
}

// Grant gives the lock to the owner, and returns the last and the first of the tokens that belong
// to it. The proposed token counts only for a new grant, and the caller must have applied Clamp to
// it.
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

// Clamp keeps the token that a client proposes within reach of the server's clock.
func Clamp(proposed, clock backend.Token, reach time.Duration) backend.Token {
	by := backend.Token(reach.Microseconds())
	return max(min(proposed, clock+by), clock-by)
}

// Renew starts a new term for the owner, and raises the counter to its token.
func (l *Lock[O]) Renew(o O, t Term, token backend.Token) Outcome {
	outcome := l.checkHolder(o)
	if outcome == Done {
		l.startTerm(t, token)
	}
	return outcome
}

// IsParked reports whether the lock is parked.
func (l *Lock[O]) IsParked() bool { return l.Park != Park{} }

// ParkFor keeps the owner's lock for at least t.TTL, and leaves the holder's own term as it is.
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

// ShortenCounter makes the token counter expire early. Tokens are timestamps, and clock is the
// current time as a token. Once the server's clock has reached the last token, the counter lasts
// for at most the duration keep. Call it only after a Release that has freed the lock.
func (l *Lock[O]) ShortenCounter(now time.Duration, clock backend.Token, keep time.Duration) {
	ahead := time.Duration(max(l.Counter-clock, 0)) * time.Microsecond
	l.CounterEnds = min(l.CounterEnds, now+ahead+keep)
}

// AddTombstone makes acquires of the owner fail until the given time.
func (l *Lock[O]) AddTombstone(o O, until time.Duration) {
	// Clip makes append copy the slice, so that earlier copies of the Lock stay unchanged.
	l.tombstones = append(slices.Clip(l.tombstones), entry[O]{o, until})
}

// HasTombstone reports whether acquires of the owner are refused since it was released.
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

// extend never shortens a term, and never lowers the counter.
func (l *Lock[O]) extend(t Term, token backend.Token) {
	l.Ends = max(l.Ends, t.Now+t.TTL)
	l.Counter, l.CounterEnds = max(l.Counter, token), max(l.CounterEnds, t.Now+t.TTL+t.CounterLife)
}
