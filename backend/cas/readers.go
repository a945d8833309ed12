package cas

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// The readers of a key are a group, which is stored as one ordinary lease. Its owner is a
// placeholder, and its term covers those of all readers. doc/dev/record.md has the rules and the
// proof. The methods of state in this file do no I/O.
const (
	groupPrefix = "readers1." // of the placeholder, with the version of the list
	maxReaders  = 48
)

// reader is one shared lease.
type reader struct {
	owner string // a digest
	term  period
	left  time.Duration // as in remaining
}

// shared reports whether readers hold the key, and are not revoked.
func (s *state) shared() bool { return len(s.readers) > 0 && s.heldBy(s.Owner) }

// reads reports whether me holds the key as a reader.
func (s *state) reads(me string) bool { return s.shared() && s.readerOf(me).left > 0 }

// lists reports whether me is in a group that is not revoked, even if its term has ended.
func (s *state) lists(me string) bool { return s.readerOf(me).owner == me && !s.isRetired(s.Owner) }

func (s *state) readerOf(me string) reader {
	if i := slices.IndexFunc(s.readers, func(r reader) bool { return r.owner == me }); i >= 0 {
		return s.readers[i]
	}
	return reader{}
}

// readersBut returns the readers whose terms last, other than me.
func (s *state) readersBut(me string) []reader {
	return slices.DeleteFunc(slices.Clone(s.readers), func(r reader) bool { return r.owner == me || r.left <= 0 })
}

// share adds me to the group, or starts its term anew. On a free key it founds the group.
func (s *state) share(me string, want backend.Lease) (backend.Lease, error) {
	if !s.shared() {
		if err := s.take(groupPrefix + newStamp()); err != nil {
			return backend.Lease{}, err
		}
	}
	old := s.readerOf(me)
	s.setTerm(me, s.extend(old.term, old.left, want.TTL))
	s.claims = true
	want.Token, want.First, want.Shared = s.First, s.First, true
	return want, nil
}

// setTerm gives the reader me a term that has just begun.
func (s *state) setTerm(me string, term period) {
	s.setReaders(append(s.readersBut(me), reader{me, term, term.length()}))
}

// dropReader removes me from a group that others keep. It reports whether me is the last reader
// instead, whose caller has to free the key or write the record otherwise.
func (s *state) dropReader(me string) (last bool) {
	if !s.lists(me) {
		return false
	}
	others := s.readersBut(me)
	if len(others) > 0 {
		s.setReaders(others)
	}
	return len(others) == 0
}

// setReaders stores the group, with a term that ends before none of theirs, by either clock.
func (s *state) setReaders(all []reader) {
	var left time.Duration
	var ends int64
	for _, r := range all {
		left, ends = max(left, r.left), max(ends, r.term.Ends)
	}
	if slices.ContainsFunc(all, func(r reader) bool { return r.term.Ends == 0 }) {
		ends = 0
	}
	s.readers, s.Term, s.left.term = all, s.begin(left), left
	s.Term.Ends = ends
	s.Holder = &description{Token: s.First, By: backend.Holder{Label: packReaders(all)}}
}
