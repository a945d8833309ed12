package history

import (
	"errors"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// LeaseRanOut reports whether a lease with a TTL of at least ttl was still in use when one of its
// terms ended. A lease is in use until it is released and its owner has made its last call.
func (h *History) LeaseRanOut(ttl time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	lastUse := make(map[string]time.Time) // by owner
	released := make(map[string]bool)
	for _, c := range h.calls {
		owner := c.asked.Owner
		released[owner] = released[owner] || c.verb == "release" && c.ended > 0 && c.err == nil
		lastUse[owner] = time.Now()
		if released[owner] && c.ended > 0 {
			lastUse[owner] = h.timeOf(c.ended)
		}
	}
	return slices.ContainsFunc(h.calls, func(c *Call) bool {
		lease, renewed := c.got, c.verb == "renew" && c.err == nil
		if renewed {
			lease = c.asked
		}
		if began := h.timeOf(c.began); c.asked.Start.After(began) { // the case imitates a fast clock
			lease.Start = began
		}
		return (c.granted() || renewed) && c.asked.TTL >= ttl && !lastUse[c.asked.Owner].Before(lease.Until())
	})
}

// HasSplit reports whether a call got ErrSplit, as it may if a node of a quorum is late.
func (h *History) HasSplit() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.calls, func(c *Call) bool { return errors.Is(c.err, backend.ErrSplit) })
}

// RefusedWithoutRival reports whether a writer got ErrHeld after all other owners had released the
// key. An owner that has waited or got an error stays a rival, since its request may arrive late.
func (h *History) RefusedWithoutRival() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	releaseEvent := make(map[string]int) // by owner
	for _, c := range slices.Backward(h.calls) {
		if c.verb == "release" && c.err == nil {
			releaseEvent[c.asked.Owner] = c.ended
		}
	}
	return slices.ContainsFunc(h.calls, func(c *Call) bool {
		mayBlock := func(other *Call) bool {
			if !other.isRivalOf(c.asked) || other.began > c.ended {
				return false
			}
			released := releaseEvent[other.asked.Owner]
			return other.verb == "wait" || other.err != nil || released == 0 || released > c.began
		}
		return errors.Is(c.err, backend.ErrHeld) && !c.asked.Reader && !slices.ContainsFunc(h.calls, mayBlock)
	})
}

// RivalAskedSince reports whether another owner was asking for the key of l after the given time.
func (h *History) RivalAskedSince(l backend.Lease, since time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.calls, func(c *Call) bool {
		return c.isRivalOf(l) && (c.ended == 0 || h.timeOf(c.ended).After(since))
	})
}

func (c *Call) isRivalOf(l backend.Lease) bool {
	return c.isAcquireOrWait() && c.asked.Key == l.Key && c.asked.Owner != l.Owner
}
