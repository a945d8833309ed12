package memory

import (
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// With a network in front of this backend, an Acquire can arrive after its owner's Release: the
// caller got no answer, and gave up or repeated the call. So a released owner is refused until the
// term of such an Acquire would have ended.

// attempt identifies an owner's attempt to get a key.
type attempt struct{ key, owner string }

// release is when an attempt was released, and until when that is remembered, by Backend.now.
type release struct{ at, until time.Duration }

// prompt is less than the time after which any caller gives a request up. So a request that arrives
// sooner after its Start is the owner's first, and callers without a network leave nothing behind.
const prompt = time.Millisecond

// isRepeat reports whether a request may not be the first of its owner.
func isRepeat(want backend.Lease) bool {
	return !want.Start.IsZero() && time.Since(want.Start) >= prompt
}

// gaveUp reports whether a Release ends an attempt whose last request may still be on its way: the
// caller knows of no grant.
func gaveUp(held backend.Lease) bool { return held.Token == 0 && isRepeat(held) }

// rememberRelease refuses from now on every Acquire that began before the Release of l.
func (b *Backend) rememberRelease(s *shard, l backend.Lease, now time.Duration) {
	until := now + l.TTL
	if !l.Start.IsZero() {
		until = l.Start.Sub(b.born) + l.TTL
	}
	if until <= now {
		return
	}
	b.refuse(s, attempt{l.Key, l.Owner}, release{now, until}, now)
}

// refuse adds r to what is remembered of an attempt. So the Release of an owner does not lift the refusal
// that a Revoke or a Transfer has left.
func (b *Backend) refuse(s *shard, a attempt, r release, now time.Duration) {
	if s.released == nil {
		s.released = make(map[attempt]release)
	}
	a = attempt{strings.Clone(a.key), strings.Clone(a.owner)}
	old := s.released[a]
	s.released[a] = release{at: max(old.at, r.at), until: max(old.until, r.until)}
	b.sweepAt(s, r.until, now)
}

// isLate reports whether a request began before its owner's Release.
func (b *Backend) isLate(s *shard, want backend.Lease) bool {
	r, ok := s.released[attempt{want.Key, want.Owner}]
	return ok && (want.Start.IsZero() || want.Start.Sub(b.born) <= r.at)
}

// sweepAt schedules a sweep for the time until, or up to a second later.
func (b *Backend) sweepAt(s *shard, until, now time.Duration) {
	until = max(until, now+time.Second)
	switch {
	case s.sweeper == nil:
		s.sweeper = time.AfterFunc(until-now, func() { b.sweep(s) })
	case s.sweeps == 0 || until < s.sweeps:
		s.sweeper.Reset(until - now)
	default:
		return
	}
	s.sweeps = until
}

func (b *Backend) sweep(s *shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweeps = 0
	now := b.now()
	first := backend.MaxTTL + b.now()
	for a, r := range s.released {
		if r.until <= now {
			delete(s.released, a)
		} else {
			first = min(first, r.until)
		}
	}
	if len(s.released) == 0 {
		s.released = nil // a map never shrinks
		return
	}
	b.sweepAt(s, first, now)
}
