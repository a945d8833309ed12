package cas

import (
	"slices"
	"time"
)

const (
	// groupPrefix begins the placeholder owner of a group, and includes the version of the list of
	// readers. It is part of the stored format, so all clients must agree on it.
	groupPrefix = "readers1."

	maxReaders = 48
)

// readerGroup lists the readers of a key. The group is stored as one ordinary lease, whose owner is
// a placeholder, and whose term lasts at least as long as every reader's term.
// doc/dev/formats/record.md has the proof of exclusion.
//
// Its methods never modify the receiver.
type readerGroup []reader

// reader is one shared lease.
type reader struct {
	owner string // the digest of the reader's owner
	term  period
	left  time.Duration // an upper bound for the remaining time of term
}

// find returns the owner's reader, or the zero reader if the owner is not listed.
func (g readerGroup) find(owner string) reader {
	for _, r := range g {
		if r.owner == owner {
			return r
		}
	}
	return reader{}
}

// unexpired returns the readers whose terms have not ended.
func (g readerGroup) unexpired() readerGroup {
	return slices.DeleteFunc(slices.Clone(g), func(r reader) bool { return r.left <= 0 })
}

// without returns the unexpired readers other than the owner.
func (g readerGroup) without(owner string) readerGroup {
	return slices.DeleteFunc(g.unexpired(), func(r reader) bool { return r.owner == owner })
}

// with returns a copy of g that omits the expired readers and lists owner as a reader with the
// given term. The term must just have begun.
func (g readerGroup) with(owner string, term period) readerGroup {
	return append(g.without(owner), reader{owner, term, term.length()})
}

// coveringTerm returns the length and the end of a period that lasts at least as long as every
// reader's term, by both the local clock and the store's clock.
func (g readerGroup) coveringTerm() (length time.Duration, ends int64) {
	for _, r := range g {
		length = max(length, r.left)
		ends = max(ends, r.term.Ends)
	}
	if slices.ContainsFunc(g, func(r reader) bool { return r.term.Ends == 0 }) {
		// One term has no end by the store's clock, so the covering term must have none either.
		return length, 0
	}
	return length, ends
}
