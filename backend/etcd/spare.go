package etcd

import (
	"slices"
	"sync"
	"time"
)

// lease is an etcd lease that this client has made for a term.
type lease struct {
	id      leaseID // zero if there is none
	ttl     seconds
	renewed time.Time // a time just before the lease was made or last kept alive
}

// age returns the time since l.renewed by the monotonic clock or the wall clock, whichever is
// longer. The monotonic clock stops while the machine is suspended, and the wall clock can be set
// back.
func (l lease) age(now time.Time) time.Duration {
	return max(now.Sub(l.renewed), now.Round(0).Sub(l.renewed.Round(0)))
}

// spareLeases holds etcd leases to which no entry is attached. Reusing such a lease saves two of
// the four writes that a Lock and its Unlock need. Nobody keeps spare leases alive, so unused ones
// expire.
type spareLeases struct {
	mu     sync.Mutex
	all    []lease
	closed bool
}

const maxSpareLeases = 256

// isStale reports whether l may be too close to its expiry to be reused. etcd's leader would delay
// a keep-alive for such a lease.
func (l lease) isStale() bool { return l.age(time.Now()) > l.ttl.duration()*9/10 }

// take removes and returns the usable lease for ttl that was added last. It returns the zero lease
// if there is none.
func (s *spareLeases) take(ttl seconds) lease {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, l := range slices.Backward(s.all) {
		if l.ttl == ttl && !l.isStale() {
			s.all = slices.Delete(s.all, i, i+1)
			return l
		}
	}
	return lease{}
}

// add keeps l for reuse if there is room, and reports whether it did.
func (s *spareLeases) add(l lease) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) == maxSpareLeases {
		s.all = slices.DeleteFunc(s.all, lease.isStale)
	}
	if s.closed || len(s.all) == maxSpareLeases {
		return false
	}
	s.all = append(s.all, l)
	return true
}

// close removes and returns all spare leases. After that, add keeps no more leases.
func (s *spareLeases) close() []lease {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.all
	s.all = nil
	s.closed = true
	return all
}
