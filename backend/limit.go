package backend

import "time"

// TTLLimiter is an optional interface of a Backend, for a largest term of its own.
type TTLLimiter interface {
	// MaxTTL is the largest term that Acquire, Renew and Wait take; a longer one is
	// an *InvalidError of TTL. It does not change while the Backend is in use. That
	// of a quorum is the largest which a majority of its nodes take.
	MaxTTL() time.Duration
}

// MaxTTLOf is the largest term that b takes: the constant MaxTTL, unless b or what
// it wraps is a TTLLimiter that says less.
func MaxTTLOf(b Backend) time.Duration {
	if l, ok := As[TTLLimiter](b); ok {
		return min(l.MaxTTL(), MaxTTL)
	}
	return MaxTTL
}
