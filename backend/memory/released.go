package memory

import (
	"math"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// With a network in front of this backend, an Acquire can arrive after its owner's Release: the
// caller got no answer, and gave up or repeated the call. So a released owner is refused until the
// term of such an Acquire would have ended.

// attemptID identifies an owner's attempt to get a key.
type attemptID struct{ key, owner string }

// releaseRecord says when an attempt was released, and how long to remember that. Both times are
// measured by Backend.now.
type releaseRecord struct{ releasedAt, keepUntil time.Duration }

// firstRequestMaxAge tells first requests from retries. A request that arrives within this time
// after Lease.Start can't be a retry, since no caller times out that fast. In-process calls are
// that quick. They have no late duplicates to reject, so the backend need not remember their
// releases.
const firstRequestMaxAge = time.Millisecond

// mayBeRepeat reports whether the owner may have sent another request before this one.
func mayBeRepeat(want backend.Lease) bool {
	return !want.Start.IsZero() && time.Since(want.Start) >= firstRequestMaxAge
}

// isAbandonedAttempt reports whether held is released by a caller that gave up without receiving a
// grant, and whose last Acquire may still be in flight.
func isAbandonedAttempt(held backend.Lease) bool { return held.Token == 0 && mayBeRepeat(held) }

// rememberRelease records the Release of l, so that the backend rejects a delayed Acquire that the
// same owner sent before it.
func (b *Backend) rememberRelease(s *shard, l backend.Lease) {
	if until, now := b.termEnd(l.Started()), b.now(); until > now {
		b.refuseAttempt(s, attemptID{l.Key, l.Owner}, releaseRecord{now, until})
	}
}

// retire refuses an owner that has lost its key by Revoke or Transfer, with left of its term to go.
// That owner may keep sending Acquires until it learns of the loss, and they may arrive late.
func (b *Backend) retire(s *shard, a attemptID, left time.Duration) {
	b.refuseAttempt(s, a, releaseRecord{releasedAt: math.MaxInt64, keepUntil: b.now() + left + time.Minute})
}

// refuseAttempt records that delayed requests of attempt a must be rejected. It merges r with any
// existing record, so that a later Release can't weaken a record from Revoke or Transfer.
func (b *Backend) refuseAttempt(s *shard, a attemptID, r releaseRecord) {
	if s.releasedAttempts == nil {
		s.releasedAttempts = make(map[attemptID]releaseRecord)
	}
	own := attemptID{strings.Clone(a.key), strings.Clone(a.owner)}
	old := s.releasedAttempts[own]
	s.releasedAttempts[own] = releaseRecord{releasedAt: max(old.releasedAt, r.releasedAt), keepUntil: max(old.keepUntil, r.keepUntil)}
	time.AfterFunc(max(r.keepUntil-b.now(), time.Second), func() { b.forgetIfDue(s, own) })
}

// beganBeforeRelease reports whether a request began before its owner's Release.
func (b *Backend) beganBeforeRelease(s *shard, want backend.Lease) bool {
	r, ok := s.releasedAttempts[attemptID{want.Key, want.Owner}]
	return ok && (want.Start.IsZero() || want.Start.Sub(b.createdAt) <= r.releasedAt)
}

// forgetIfDue removes the record of a, unless a later call has prolonged it.
func (b *Backend) forgetIfDue(s *shard, a attemptID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.releasedAttempts[a].keepUntil <= b.now() {
		delete(s.releasedAttempts, a)
	}
	if len(s.releasedAttempts) == 0 {
		s.releasedAttempts = nil // free the memory, since a map never shrinks
	}
}
