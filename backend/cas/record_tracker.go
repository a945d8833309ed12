package cas

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A tracker that knows more than minKeysToPrune keys forgets those that were not used for
// trackedKeyMaxIdle.
const (
	minKeysToPrune    = 1024
	trackedKeyMaxIdle = time.Minute
)

// tracker remembers, for each key, when this client first saw each period, and which lease this
// client wrote last. Forgetting a key is safe, and only costs time:
//   - The key's periods seem to have more time left.
//   - Its Release needs one more request.
//   - A Swap that is over a minute late can block the key, as a dead holder does.
type tracker struct {
	mu      sync.Mutex
	keys    map[string]*trackedKey
	pruneAt int
}

// trackedKey is the tracker's knowledge of one key.
type trackedKey struct {
	lastUsed                       time.Time
	term, park, shown, turn, sweep periodSighting

	// readers tracks the term of each reader. It is keyed by the term's stamp.
	readers map[string]periodSighting

	// lastWrittenState is the state that this client wrote last, or nil if the key was not held in
	// that state.
	lastWrittenState *state

	claims map[string]unansweredClaim // keyed by the version that the Swap expects
}

// unansweredClaim is a Swap, or a duplicate of one, that got no reply. If it still reaches the
// store, it acquires the key or adds a queue entry.
type unansweredClaim struct {
	term     time.Duration // the term of the lease that the Swap writes
	failedAt time.Time
}

// periodSighting records when this client first saw a stored period, such as a term, and whether
// that period has ended.
type periodSighting struct {
	stamp     string
	firstSeen time.Time

	// ended is set once the period is over. It stays true even if the store's clock goes back.
	ended bool
}

// left returns an upper bound for the remaining time of p. earliest is a lower bound of the store's
// clock, or zero. elapsed converts a duration measured by the local clock into the part of p that
// has surely passed.
func (g *periodSighting) left(p period, elapsed func(time.Duration) time.Duration, now, earliest time.Time) time.Duration {
	if g.stamp != p.Stamp {
		*g = periodSighting{stamp: p.Stamp, firstSeen: now}
	}
	left := p.length() - elapsed(now.Sub(g.firstSeen))
	if p.Ends != 0 && !earliest.IsZero() {
		left = min(left, time.UnixMicro(p.Ends).Sub(earliest))
	}
	g.ended = g.ended || left <= 0
	if g.ended {
		return 0
	}
	return left
}

func ignoreDrift(d time.Duration) time.Duration { return d }

// subtractDrift shortens the elapsed time d to allow for a local clock that runs fast. It is not
// needed when timing a lease's term, since the holder already allows for the drift.
func subtractDrift(d time.Duration) time.Duration { return max(0, d-backend.Drift(d)) }

// observe computes the remaining time of each period of s, and stores it in s.left. s must just
// have been read.
func (t *tracker) observe(key string, s *state) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.observeLocked(key, s)
}

func (t *tracker) observeLocked(key string, s *state) {
	hasPeriods := s.Term.isSet() || s.Turn.isSet() || s.Sweep.isSet()
	hasClaims := t.keys[key] != nil && len(t.keys[key].claims) > 0
	if !hasPeriods && !hasClaims { // forget a free key, so that it takes no memory
		delete(t.keys, key)
		s.left = periodsLeft{}
		return
	}
	now := time.Now()
	k := t.touch(key, now)
	s.left = periodsLeft{
		term:  k.term.left(s.Term, ignoreDrift, now, s.earliest),
		park:  k.park.left(s.Park, subtractDrift, now, s.earliest),
		turn:  k.turn.left(s.Turn, ignoreDrift, now, s.earliest),
		sweep: k.sweep.left(s.Sweep, ignoreDrift, now, s.earliest),
	}
	if s.Holder != nil {
		s.left.shown = k.shown.left(s.Holder.Shown, ignoreDrift, now, s.earliest)
	}
	k.observeReaders(s, now)
}

// observeReaders sets the remaining time of each reader's term, and forgets the terms that are no
// longer in the record. The group's hold ends with the group's own term or with the longest term of
// its readers, whichever ends first.
func (k *trackedKey) observeReaders(s *state, now time.Time) {
	if len(s.readers) == 0 {
		k.readers = nil
		return
	}
	sightings := make(map[string]periodSighting, len(s.readers))
	s.readers = slices.Clone(s.readers) // a copy of s may share the slice
	for i, r := range s.readers {
		g := k.readers[r.term.Stamp]
		s.readers[i].left = min(g.left(r.term, ignoreDrift, now, s.earliest), s.left.term)
		sightings[r.term.Stamp] = g
	}
	k.readers = sightings
	s.left.term, _ = s.readers.coveringTerm()
}

// touch returns the entry of a key, creating it if needed, and marks it as used. The caller holds
// t.mu.
func (t *tracker) touch(key string, now time.Time) *trackedKey {
	k := t.keys[key]
	if k == nil {
		t.prune(now)
		k = new(trackedKey)
		t.keys[key] = k
	}
	k.lastUsed = now
	return k
}

func (t *tracker) knows(key string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.keys[key] != nil
}

func (t *tracker) forget(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.keys, key)
}

// prune forgets unused keys. It does so only when the number of keys has doubled, so its amortized
// cost for each new key is constant.
func (t *tracker) prune(now time.Time) {
	if len(t.keys) < t.pruneAt {
		return
	}
	maps.DeleteFunc(t.keys, func(_ string, k *trackedKey) bool { return now.Sub(k.lastUsed) > trackedKeyMaxIdle })
	// Copy the keys to a new map, since deleting entries never shrinks a map.
	keys := make(map[string]*trackedKey, len(t.keys))
	maps.Copy(keys, t.keys)
	t.keys = keys
	t.pruneAt = max(minKeysToPrune, 2*len(keys))
}

// noteWrite notes that s is now stored, and updates what is left of its periods.
func (t *tracker) noteWrite(key string, s *state) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if k := t.keys[key]; k != nil {
		// Forget the unanswered Swaps from before s was read. This write has changed the version,
		// which cancels them.
		maps.DeleteFunc(k.claims, func(_ string, c unansweredClaim) bool { return !c.failedAt.After(s.askedAt) })
	}
	t.observeLocked(key, s)
	if k := t.keys[key]; k != nil {
		k.lastWrittenState = nil
		if s.held() {
			k.lastWrittenState = new(*s)
		}
	}
}

// noteUnanswered notes that the Swap of s may still arrive.
func (t *tracker) noteUnanswered(key string, s *state) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	k := t.touch(key, now)
	if k.claims == nil {
		k.claims = make(map[string]unansweredClaim)
	}
	k.claims[s.version] = unansweredClaim{max(k.claims[s.version].term, s.Term.length()), now}
}

// findUnansweredSwaps reports whether any unanswered Swap of this client could still succeed after
// s was read. It also returns the longest term of the leases that such Swaps would write. A Swap
// that creates the record counts even if the record exists now, provided that its term outlasts
// Retain: a sweep may delete the record, and the Swap would then succeed.
func (t *tracker) findUnansweredSwaps(key string, s *state) (term time.Duration, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.keys[key]
	if k == nil {
		return 0, false
	}
	for version, c := range k.claims {
		outlastsSweep := version == "" && c.term > minRetain
		switch {
		case version == s.version || outlastsSweep:
			found = true
			term = max(term, c.term)
		// Keep a Swap that failed after s was requested: it may expect a newer version than that of
		// s, and so may still succeed.
		case !c.failedAt.After(s.askedAt):
			delete(k.claims, version)
		}
	}
	return term, found
}

// lastWritten returns the state in which this client left the key, if its lease still lasts.
func (t *tracker) lastWritten(key string) (s state, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.keys[key]
	if k == nil || k.lastWrittenState == nil || time.Since(k.lastWrittenState.askedAt) >= k.lastWrittenState.left.term {
		return state{}, false
	}
	return *k.lastWrittenState, true
}
