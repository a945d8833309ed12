package telemetry

import (
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	// maxStallGap is how long a lock still counts as stalled after the last caller gave up waiting
	// for it.
	maxStallGap = 10 * time.Minute

	// maxTokenlessStallGap replaces maxStallGap if the holder's token is unknown, because a change
	// of holder can't be detected then. The stuck-lock alert fires after five minutes. This gap is
	// much shorter, so that two unrelated time-outs don't trigger the alert.
	maxTokenlessStallGap = 90 * time.Second

	// maxStalls is the largest number of stalled locks that a layer remembers.
	maxStalls = 1024
)

// stallTracker distinguishes a stuck lock from a busy lock. Callers give up on both, but a busy
// lock changes hands.
type stallTracker struct {
	mu   sync.Mutex
	byID map[stallID]stall
}

// stallID keeps readers and writers apart, since a reader that hangs blocks only the writers.
type stallID struct {
	lock   lockID
	reader bool
}

// stall is a series of Lock calls that gave up waiting for one lock, with no sign that its holder
// changed in between.
type stall struct {
	holderToken backend.Token // zero if unknown
	first, last time.Time
}

// extend records that a Lock gave up waiting, and returns how long the lock has been stalled.
// holder is the token of the blocking hold, or zero if unknown.
func (all *stallTracker) extend(id stallID, holder backend.Token) time.Duration {
	all.mu.Lock()
	defer all.mu.Unlock()
	now := time.Now()
	s, known := all.byID[id]
	if !known && len(all.byID) >= maxStalls {
		all.dropLeastRecent()
	}
	changedHands := holder != 0 && s.holderToken != 0 && holder != s.holderToken
	gap := maxStallGap
	if holder == 0 || s.holderToken == 0 {
		gap = maxTokenlessStallGap
	}
	if !known || changedHands || now.Sub(s.last) > gap {
		s = stall{first: now}
	}
	if holder != 0 {
		s.holderToken = holder
	}
	s.last = now
	all.byID[id] = s
	return now.Sub(s.first)
}

// end ends the stall of a lock, because a caller has acquired the lock.
func (all *stallTracker) end(id stallID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.byID, id)
}

func (all *stallTracker) dropLeastRecent() {
	var stalest stallID
	var last time.Time
	for id, s := range all.byID {
		if last.IsZero() || s.last.Before(last) {
			stalest = id
			last = s.last
		}
	}
	delete(all.byID, stalest)
}
