package etcd

import (
	"context"
	"sync"
	"time"
)

// leaderStall is a circuit breaker for keep-alives. Only the leader answers those, and it answers
// none while it defragments its database. It still leads, so the other members take writes, and an
// entry can move to a new lease instead.
type leaderStall struct {
	timeout time.Duration // Options.Timeout

	mu        sync.Mutex
	nextProbe time.Time // zero while keep-alives are answered
}

// silenceLimit returns how long a keep-alive may go unanswered before the leader counts as stalled.
// The limit leaves the caller time to renew with a new etcd lease instead. It is longer if all
// answers are slow, since those writes would then only add to the load.
func (s *leaderStall) silenceLimit(ctx context.Context, roundTrip time.Duration) time.Duration {
	// Leave time for two tries of askMembers. The first may go to a frozen member, which does not
	// mean that the leader is stalled.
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

// admit reports whether a keep-alive may be sent. During a stall, it admits one keep-alive in each
// Timeout as a probe. More probes would use up the little time that a repeated renewal has left.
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
