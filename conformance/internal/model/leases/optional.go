package leases

import (
	"cmp"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/model"
)

func (s *keyState) judgePark(c *call) *model.Fault {
	h := c.subject
	if f := judgeHolderOnlyCall(c); f != nil {
		return f
	}
	if h.mayLockKeyDuring(c) { // even after ErrLost, some nodes of a quorum may have parked
		h.parked = true
		s.extendExpiryBound(h, c, c.park)
	}
	if c.err == nil {
		h.parkEnd = later(h.parkEnd, c.lease.Start.Add(c.park-backend.Drift(c.park)))
	}
	return nil
}

func (s *keyState) judgeTransfer(c *call) *model.Fault {
	from, to := c.from, c.subject
	source := from
	if to.granted { // a repeated Transfer: the new owner already has the key
		source = to
	}
	// On a store without a clock, a term may be over for one client and not yet for the other. So
	// one client may get ErrLost while the other still succeeds.
	switch {
	case c.err != nil && source.surelyOwnsKeyDuring(c):
		return model.Faultf(model.Validity, "%s holds the key, want a grant", source.name)
	case c.err != nil && from.mayLockKeyDuring(c): // a quorum may have transferred on some nodes
		to.lose()
		s.allowNewTerm(to, c)
		return nil
	case c.err != nil:
		return nil
	case !source.mayLockKeyDuring(c) || source.revoked:
		return source.notHolderFault()
	}
	if f := cmp.Or(s.judgeFields(c), s.judgeToken(c)); f != nil {
		return f
	}
	from.end()
	s.applyGrant(to, c, c.grantedLease().Until())
	return nil
}

func (s *keyState) judgeRevoke(c *call) *model.Fault {
	h := c.subject
	switch {
	case c.err != nil && h.surelyLocksKeyDuring(c) && !h.parked:
		return model.Faultf(model.Ownership, "%s has the key with that token, want nil", h.name)
	case c.err != nil && h.surelyLocksKeyDuring(c) && h.firstToken == h.maxToken:
		// A stall can make a client repeat a Revoke that has already freed the key.
		return model.Timingf(model.Ownership, "%s has parked the key with that token, want nil", h.name)
	case c.err != nil:
		return nil
	case !h.mayLockKeyDuring(c):
		return model.Transientf(model.Ownership, "the hold of %s is over, want ErrLost", h.name)
	case c.answered.Before(h.termEnd) && c.answered.Add(c.revokeLeft).Before(h.termEnd):
		return model.Faultf(model.Exclusion, "%s may rely on the key for another %v", h.name, h.termEnd.Sub(c.answered).Round(time.Microsecond))
	case s.exceedsEveryTerm(c, c.revokeLeft):
		return model.Timingf(model.Validity, "no term of the key was that long"+lateExpiryAdvice)
	}
	h.revoked = true
	h.parkEnd = time.Time{}
	return nil
}

// judgeInspect checks Inspect's answer, which may be stale: a fault counts only if it persists.
func (s *keyState) judgeInspect(c *call) *model.Fault {
	seen := c.inspection
	h := s.find(func(h *hold) bool { return h.surelyLocksKeyDuring(c) })
	switch {
	case seen.Held && s.find(func(h *hold) bool { return h.mayLockKeyDuring(c) }) == nil:
		return model.Transientf(model.NoOrphans, "every hold was released or is long over, want Held false")
	case h == nil:
		return nil
	case !seen.Held:
		return model.Transientf(model.Ownership, "the key is locked for %s, want Held", h.name)
	case h.shared:
		return nil
	case seen.Revoked != h.revoked, seen.Parked && !h.parked, seen.Readers != 0, seen.Endless && !s.Endless:
		return model.Transientf(model.Ownership, "that is not the state of the hold of %s", h.name)
	case !s.mayBeTokenOf(h, seen.Token):
		return model.Transientf(model.Tokens, "want the token %d of %s, or zero", h.minToken, h.name)
	case seen.Endless:
		return nil
	case s.exceedsEveryTerm(c, seen.Left), !h.parked && c.answered.Add(seen.Left+s.Late).Before(h.termEnd):
		return model.Transientf(model.Validity, "want Left to be about the %v that %s was promised"+lateExpiryAdvice, h.promisedUntil().Sub(c.answered).Round(time.Millisecond), h.name)
	}
	return nil
}
