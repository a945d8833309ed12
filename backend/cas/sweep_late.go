package cas

import (
	"maps"
	"sync"
	"time"
)

// lateCreates remembers leases whose tokens may be outdated, because the write that created their
// record may have been delayed. A missing record has no version, so such a write can't detect what
// happened since the read: other owners may have held the key with larger tokens, and a sweep may
// have removed their record.
type lateCreates struct {
	mu            sync.Mutex
	expiryByStamp map[string]time.Time
	pruneAt       int
}

// noteSwap remembers the lease in d if the Swap that wrote d both creates the record and was slow
// or may still arrive with an old token. It returns true if such a Swap was slow. The caller then
// has to read the record again before it returns the token, which may be outdated.
func (l *lateCreates) noteSwap(d *draft, mayBringOldToken bool) (late bool) {
	createsLease := !d.exists() && d.Owner != ""
	if !createsLease || !d.hasClock() { // without a clock there is no sweep
		return false
	}
	now := time.Now()
	// Measure the time by both the monotonic clock and the wall clock, since the monotonic clock
	// stops while the machine is suspended.
	underWay := max(now.Sub(d.askedAt), now.Round(0).Sub(d.askedAt))
	late = underWay > minRetain/2
	if !mayBringOldToken && !late {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expiryByStamp == nil {
		l.expiryByStamp = make(map[string]time.Time)
	}
	if len(l.expiryByStamp) >= l.pruneAt {
		maps.DeleteFunc(l.expiryByStamp, func(_ string, end time.Time) bool { return now.After(end) })
		l.pruneAt = 2*len(l.expiryByStamp) + 64
	}
	l.expiryByStamp[d.Term.Stamp] = now.Add(d.Term.length() + minRetain)
	return late
}

// needsNewToken reports whether the token of the lease in d may be outdated. That is so if noteSwap
// has remembered the stamp of the lease's term, and the token is so old that a sweep may have run
// before the lease was written.
//
// It is safe to replace such a token, since no caller has seen it. If the grant had been returned
// to a caller, the term would have a different stamp.
func (l *lateCreates) needsNewToken(d *draft) bool {
	age := int64(d.clockToken - d.First) // tokens follow the clock, in µs
	if d.Owner == "" || age < minRetain.Microseconds() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	_, noted := l.expiryByStamp[d.Term.Stamp]
	return noted
}
