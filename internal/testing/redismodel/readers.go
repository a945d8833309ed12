package redismodel

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Readers returns the owners that read.
func (l *Lock[O]) Readers() (all []O) {
	for _, r := range l.readers {
		all = append(all, r.owner)
	}
	return all
}

// ReadsUntil returns the end of o's term as a reader, or zero if o is not a reader.
func (l *Lock[O]) ReadsUntil(o O) time.Duration {
	if i := slices.IndexFunc(l.readers, func(r entry[O]) bool { return r.owner == o }); i >= 0 {
		return l.readers[i].ends
	}
	return 0
}

// RefusesReader reports whether the server would refuse an acquire by the reader o, ignoring any
// waiters. If it returns false, call GrantShared to apply the acquire. twins are the owners that
// the same reader uses on the other nodes of a quorum.
func (l *Lock[O]) RefusesReader(o O, now time.Duration, twins ...O) bool {
	return l.checkReader(o) == Taken || l.HasTombstone(o, now) ||
		slices.ContainsFunc(twins, func(twin O) bool { return l.ReadsUntil(twin) != 0 })
}

// GrantShared adds the owner as a reader, and returns the token that all readers share. For the
// first reader, the token is chosen as in Grant.
func (l *Lock[O]) GrantShared(o O, t Term, floor, proposed backend.Token) backend.Token {
	if l.IsFree() {
		l.ReadersToken = max(l.Counter+1, proposed, floor)
	}
	l.startReading(o, t, floor)
	return l.ReadersToken
}

// RenewShared starts a new term for the reader o, and raises the token counter to at least token.
func (l *Lock[O]) RenewShared(o O, t Term, token backend.Token) Outcome {
	outcome := l.checkReader(o)
	if outcome == Done {
		l.startReading(o, t, token)
	}
	return outcome
}

// ReleaseShared ends the lease of the reader o. If o was the last reader, the lock becomes free.
func (l *Lock[O]) ReleaseShared(o O) Outcome {
	outcome := l.checkReader(o)
	l.dropReaders(func(r entry[O]) bool { return r.owner == o })
	return outcome
}

// ReplaceReaders removes all readers, and makes the given owner the exclusive holder until their
// terms would have ended, as a revocation does.
func (l *Lock[O]) ReplaceReaders(by O) { l.Holder, l.ReadersToken, l.readers = by, 0, nil }

// checkReader is like checkHolder, but for a reader. A lock that only other readers hold counts as
// Free.
func (l *Lock[O]) checkReader(o O) Outcome {
	switch {
	case l.ReadsUntil(o) != 0:
		return Done
	case l.IsFree() || len(l.readers) > 0:
		return Free
	}
	return Taken
}

func (l *Lock[O]) startReading(o O, t Term, token backend.Token) {
	own := entry[O]{o, max(l.ReadsUntil(o), t.Now+t.TTL)}
	l.readers = append(l.readersExcept(func(r entry[O]) bool { return r.owner == o }), own)
	l.extend(t, max(token, l.ReadersToken))
}

// dropReaders removes the readers that match the predicate. The lock then expires with the longest
// remaining reader's term, or is deleted if no reader remains.
func (l *Lock[O]) dropReaders(is func(entry[O]) bool) {
	if !slices.ContainsFunc(l.readers, is) {
		return
	}
	l.readers, l.Ends = l.readersExcept(is), 0
	for _, r := range l.readers {
		l.Ends = max(l.Ends, r.ends)
	}
	if len(l.readers) == 0 {
		l.Delete()
	}
}

// readersExcept returns the readers that don't satisfy the predicate. It makes a copy, so that
// snapshots stay unchanged.
func (l *Lock[O]) readersExcept(is func(entry[O]) bool) []entry[O] {
	return slices.DeleteFunc(slices.Clone(l.readers), is)
}
