package etcd

import (
	"context"
	"sync"
	"time"
)

// leaderStall is a circuit breaker for keep-alives. Only etcd's leader answers keep-alives, and it
// answers none while it defragments its database. It remains the leader, and the other members
// still accept writes. So during a stall, an entry can be renewed by moving it to a new etcd lease.
type leaderStall struct {
	timeout time.Duration // Options.Timeout

	mu        sync.Mutex
	nextProbe time.Time // zero while keep-alives are answered
}

// silenceLimit returns how long a keep-alive may go unanswered before the leader counts as stalled.
// The limit is short enough that the caller can still renew by moving to a new etcd lease. It grows
// with the round trip: if all answers are slow, the writes for a new lease would only add to the
// load.
func (s *leaderStall) silenceLimit(ctx context.Context, roundTrip time.Duration) time.Duration {
	// A quarter of the time-out leaves room for two tries of askMembers. One unanswered try does
	// not show that the leader is stalled, since it may have gone to a frozen member.
	patience := s.timeout / 4
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	oneTry := s.timeout / 10
	return max(patience, oneTry, 4*roundTrip)
}

// blocks reports whether admit would refuse a keep-alive.
func (s *leaderStall) blocks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.nextProbe)
}

// admit reports whether a keep-alive may be sent. During a stall, it admits only one keep-alive per
// Options.Timeout, to find out whether the stall is over. With more such probes, a renewal that is
// being retried would waste its little remaining time on another unanswered keep-alive.
func (s *leaderStall) admit() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch now := time.Now(); {
	case now.Before(s.nextProbe):
		return false
	case !s.nextProbe.IsZero():
		s.nextProbe = now.Add(s.timeout)
	}
	return true
}

func (s *leaderStall) noteSilence() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nextProbe = time.Now().Add(s.timeout)
}

// reset lets all keep-alives through again.
func (s *leaderStall) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nextProbe = time.Time{}
}
