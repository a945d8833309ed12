package leases

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/model"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// Limits are the ways in which a correct backend may differ from another.
type Limits struct {
	Unfenced bool // tokens are zero, or mean nothing
	Endless  bool // there is no limit on how long a key may stay locked after its term

	// Late is how long a key may stay locked after a lease with a TTL of at most Term expires. For
	// longer TTLs, neither the contract nor the harness limits that delay.
	Term, Late time.Duration
}

// latestEnd returns the time by which a term must be over, if it started no later than began.
func (l Limits) latestEnd(began time.Time, term time.Duration) time.Time {
	if l.Endless || term > l.Term {
		return began.AddDate(100, 0, 0)
	}
	return began.Add(term + l.Late)
}

// lateExpiryAdvice is appended to a fault that a late expiry would explain.
const lateExpiryAdvice = " (if the store frees keys that late, set Harness.Late)"

// hold is what the model knows of one owner.
type hold struct {
	name, secret string

	granted bool // the owner has had a grant
	shared  bool
	parked  bool // the hold has been parked since its grant
	revoked bool
	refused bool // the owner got ErrHeld, so the backend may keep refusing it
	lost    bool // the key is not the owner's, although it may still be locked
	freed   bool // the owner's own Release freed the key

	// Only the token's range is known, since a Renew with a larger token may or may not raise it.
	minToken, maxToken backend.Token
	firstToken         backend.Token // the hold's first token, which a park may keep

	longestTerm time.Duration // the longest term that the owner has asked for

	termEnd, parkEnd time.Time // the key was promised to stay locked until these times
	validUntil       time.Time // the lease's Until; a repeated Acquire can promise longer
	expiresBy        time.Time // the latest time at which the hold may end
}

func (h *hold) promisedUntil() time.Time { return later(h.termEnd, h.parkEnd) }

// These report whether h certainly locked the key throughout call c, or possibly locked it.
func (h *hold) surelyLocksKeyDuring(c *call) bool { return c.answered.Before(h.promisedUntil()) }
func (h *hold) mayLockKeyDuring(c *call) bool     { return c.asked.Before(h.expiresBy) }

// These report whether h was certainly the holder throughout call c, or possibly the holder.
func (h *hold) surelyOwnsKeyDuring(c *call) bool { return h.surelyLocksKeyDuring(c) && !h.revoked }
func (h *hold) mayOwnKeyDuring(c *call) bool     { return h.mayLockKeyDuring(c) && !h.revoked && !h.lost }

// lose records that the owner can no longer rely on the key, which may still be locked.
func (h *hold) lose() {
	h.lost = true
	h.termEnd = time.Time{}
	h.parkEnd = time.Time{}
}

// end records that h no longer locks the key.
func (h *hold) end() {
	h.lose()
	h.expiresBy = time.Time{}
}

// notHolderFault returns the fault of a call that has treated h as the holder.
func (h *hold) notHolderFault() *model.Fault {
	f := model.Faultf(model.Ownership, "%s does not hold the key, want ErrLost", h.name)
	if !h.revoked && !h.expiresBy.IsZero() { // only time has ended the hold
		f.Kind = stall.Timing
	}
	return f
}

// keyState is the model of one key. Its methods check a call's answer, and apply it if correct.
type keyState struct {
	Limits
	holds        []*hold
	longestAsked time.Duration // the longest term or park in any call
}

// judge checks a call whose outcome is known, and returns the rule violation, or nil.
func (s *keyState) judge(c *call) *model.Fault {
	s.longestAsked = max(s.longestAsked, c.lease.TTL, c.park)
	if f := s.judgeError(c); f != nil {
		return f
	}
	overdue := s.find(func(h *hold) bool { return !h.expiresBy.IsZero() && !h.mayLockKeyDuring(c) }) != nil
	granted := c.verb == acquireVerb && c.err == nil
	f := s.judgeAnswer(c)
	if f != nil && overdue && !granted && !strings.HasSuffix(f.Text, lateExpiryAdvice) {
		f.Text += lateExpiryAdvice
	}
	return f
}

func (s *keyState) judgeAnswer(c *call) *model.Fault {
	switch c.verb {
	case acquireVerb:
		if c.err != nil {
			return s.judgeRefusal(c)
		}
		return s.judgeGrant(c)
	case renewVerb:
		return s.judgeRenew(c)
	case releaseVerb:
		return s.judgeRelease(c)
	case parkVerb:
		return s.judgePark(c)
	case transferVerb:
		return s.judgeTransfer(c)
	case revokeVerb:
		return s.judgeRevoke(c)
	}
	return s.judgeInspect(c)
}

func (s *keyState) judgeError(c *call) *model.Fault {
	if c.err == nil {
		return nil
	}
	want, other := backend.ErrLost, backend.ErrHeld
	if c.verb == acquireVerb {
		want, other = other, want
	}
	switch {
	case !errors.Is(c.err, want), errors.Is(c.err, other), c.verb == inspectVerb:
		return model.Faultf(model.Errors, "that error is no answer of %s to valid input", c.verb)
	case errors.Is(c.err, backend.ErrUnavailable):
		return model.Faultf(model.Errors, "an answer is marked as ErrUnavailable")
	}
	if h := s.findLeakedOwner(c.err.Error(), nil); h != nil {
		return model.Faultf(model.Errors, "the error contains the Owner of %s, which is a secret", h.name)
	}
	return nil
}

// findLeakedOwner returns an owner other than caller whose secret is in text, or nil.
func (s *keyState) findLeakedOwner(text string, caller *hold) *hold {
	return s.find(func(h *hold) bool { return h != caller && strings.Contains(text, h.secret) })
}

func (s *keyState) find(match func(*hold) bool) *hold {
	if i := slices.IndexFunc(s.holds, match); i >= 0 {
		return s.holds[i]
	}
	return nil
}

// highestToken returns the largest token of all holds other than except, which may be nil.
func (s *keyState) highestToken(except *hold) (token backend.Token) {
	for _, h := range s.holds {
		if h != except {
			token = max(token, h.maxToken)
		}
	}
	return token
}

func (s *keyState) judgeGrant(c *call) *model.Fault {
	h := c.subject
	excluded := func(other *hold) bool { return other != h && !(other.shared && c.got.Shared) }
	if rival := s.find(func(other *hold) bool { return excluded(other) && other.surelyLocksKeyDuring(c) }); rival != nil {
		return model.Provenf(model.Exclusion, "two held the key at once: %s got it %v before the end of the validity that %s was promised",
			h.name, rival.promisedUntil().Sub(c.answered).Round(time.Microsecond), rival.name)
	}
	if h.revoked {
		return model.Timingf(model.Ownership, "%s got the key although its hold was revoked", h.name)
	}
	if f := cmp.Or(s.judgeFields(c), s.judgeToken(c)); f != nil {
		return f
	}
	for _, other := range s.holds {
		if excluded(other) {
			other.end()
		}
	}
	renewed := c.grantedLease()
	if h.surelyOwnsKeyDuring(c) { // a repeated Acquire keeps its Start, but starts the term anew
		renewed.Start = c.asked
	}
	s.applyGrant(h, c, renewed.Until())
	return nil
}

// applyGrant records the grant that c returned. It never moves the hold's expiry earlier.
func (s *keyState) applyGrant(h *hold, c *call, until time.Time) {
	h.granted = true
	h.lost = false
	h.shared = c.got.Shared
	if h.firstToken <= s.highestToken(h) { // this is a new hold
		h.firstToken = c.got.Token
	}
	h.minToken = c.got.Token
	h.maxToken = max(h.maxToken, c.got.Token)
	h.termEnd = later(h.termEnd, until)
	h.validUntil = later(h.validUntil, c.grantedLease().Until())
	s.allowNewTerm(h, c)
}

// allowNewTerm records that call c may have restarted the term of hold h. It allows for the longest
// term that h has had, since some backends never shorten a term.
func (s *keyState) allowNewTerm(h *hold, c *call) {
	h.longestTerm = max(h.longestTerm, c.lease.TTL)
	s.extendExpiryBound(h, c, h.longestTerm)
}

// extendExpiryBound moves h.expiresBy later, since c may have locked the key for the duration d.
func (s *keyState) extendExpiryBound(h *hold, c *call, d time.Duration) {
	h.expiresBy = later(h.expiresBy, s.latestEnd(c.answered, d))
}

// judgeFields compares a grant with the lease that was asked for.
func (s *keyState) judgeFields(c *call) *model.Fault {
	want, got := c.lease, c.got
	inCall := !got.Start.Before(c.asked) && !got.Start.After(c.answered)
	switch {
	case got.Key != want.Key || got.Owner != want.Owner:
		return model.Faultf(model.Validity, "the grant has another Key or Owner than the call")
	case got.Validate() != nil:
		return model.Faultf(model.Validity, "the grant can't be renewed or released: %v", got.Validate())
	case got.TTL > want.TTL:
		return model.Faultf(model.Validity, "the term of the grant is longer than the call asked for")
	case !want.Start.IsZero() && !got.Start.Equal(want.Start):
		return model.Faultf(model.Validity, "the Start of the grant is not the call's: it differs by %v", got.Start.Sub(want.Start))
	case want.Start.IsZero() && !got.Start.IsZero() && !inCall:
		return model.Faultf(model.Validity, "the Start of the grant is %v, want zero or the moment of the call, %v", got.Start, c.asked)
	case got.Reader && !want.Reader, got.Shared && !got.Reader:
		return model.Faultf(model.Sharing, "the grant has Reader %v and Shared %v, and the call had Reader %v", got.Reader, got.Shared, want.Reader)
	case s.findLeakedOwner(got.Ticket, c.subject) != nil:
		return model.Faultf(model.Ownership, "the Ticket of the grant contains another's Owner, which is a secret")
	}
	return nil
}

func (s *keyState) judgeToken(c *call) *model.Fault {
	h, floor, got := c.subject, c.lease.Token, c.got
	if s.Unfenced || got.Shared {
		return nil
	}
	others := s.highestToken(h)
	keepsToken := h.surelyOwnsKeyDuring(c) && c.answered.Before(h.validUntil) && floor <= h.minToken
	switch {
	case got.Token < max(floor, 1):
		return model.Provenf(model.Tokens, "the token is %d, want at least %d", got.Token, max(floor, 1))
	case got.Token <= others:
		return model.Provenf(model.Tokens, "the token is %d, want more than the %d of an earlier hold", got.Token, others)
	case got.Token < h.minToken && c.answered.Before(h.validUntil):
		return model.Provenf(model.Tokens, "the token is %d, want at least %d", got.Token, h.minToken)
	case got.Token < h.minToken: // a layer may forget the token of a lease that has run out
		return model.Timingf(model.Tokens, "the token is %d, want at least %d", got.Token, h.minToken)
	case got.Token > h.maxToken && keepsToken:
		return model.Faultf(model.Repetition, "the token of a holder has changed to %d, want %d", got.Token, h.maxToken)
	case got.First != 0 && (got.First <= others || got.First > got.Token):
		return model.Provenf(model.Tokens, "First is %d, want zero or a token from %d to %d, which no earlier hold had", got.First, others+1, got.Token)
	}
	return nil
}

func (s *keyState) judgeRefusal(c *call) *model.Fault {
	h := c.subject
	if h.surelyOwnsKeyDuring(c) {
		return model.Timingf(model.Repetition, "%s holds the key, want the grant again", h.name)
	}
	if f := s.judgeRefusalFields(c); f != nil {
		return f
	}
	mayBeRefused := h.refused || h.granted || c.lease.Reader
	h.refused = true
	if !mayBeRefused && s.find(func(other *hold) bool { return other.mayLockKeyDuring(c) }) == nil {
		return model.Transientf(model.NoOrphans, "every hold was released or is long over, want a grant")
	}
	return nil
}

// judgeRefusalFields checks the lease that is returned with ErrHeld. It accepts any field that is
// zero, or has the same value as in the request.
func (s *keyState) judgeRefusalFields(c *call) *model.Fault {
	want, got := c.lease, c.got
	if h := s.findLeakedOwner(got.Key+got.Owner+got.Ticket, c.subject); h != nil {
		return model.Faultf(model.Ownership, "the lease that comes with ErrHeld contains the Owner of %s, with which anybody can release that hold; "+
			"return only the holder's token and the rest of its term", h.name)
	}
	holder := s.find(func(h *hold) bool { return h.surelyOwnsKeyDuring(c) && !h.shared })
	switch {
	case got.Key != "" && got.Key != want.Key, got.Owner != "" && got.Owner != want.Owner:
		return model.Faultf(model.Ownership, "the lease that comes with ErrHeld has another Key or Owner than the call")
	case got.Token < 0 || got.Token > backend.MaxToken:
		return model.Faultf(model.Tokens, "the lease that comes with ErrHeld has the token %d", got.Token)
	case s.exceedsEveryTerm(c, got.TTL):
		return model.Timingf(model.Validity, "the lease that comes with ErrHeld has a TTL of %v, want the rest of the holder's term"+lateExpiryAdvice, got.TTL)
	case holder == nil || errors.Is(c.err, backend.ErrSplit):
		return nil
	case got.Shared:
		return model.Transientf(model.Sharing, "the lease that comes with ErrHeld has Shared, but %s holds the key alone", holder.name)
	case got.Token != want.Token && !s.mayBeTokenOf(holder, got.Token):
		return model.Transientf(model.Tokens, "the lease that comes with ErrHeld has the token %d, want zero or the %d of %s", got.Token, holder.minToken, holder.name)
	}
	return nil
}

func (s *keyState) exceedsEveryTerm(c *call, rest time.Duration) bool {
	return c.asked.Add(rest).After(s.latestEnd(c.asked, s.longestAsked))
}

// mayBeTokenOf reports whether a backend may show token to other callers as the token of h.
func (s *keyState) mayBeTokenOf(h *hold, token backend.Token) bool {
	return s.Unfenced || token == 0 || h.firstToken <= token && token <= h.maxToken
}

// judgeHolderOnlyCall checks the answer of a call that must succeed for the holder, and return
// ErrLost for any other owner.
func judgeHolderOnlyCall(c *call) *model.Fault {
	h := c.subject
	switch {
	case c.err == nil && !h.mayOwnKeyDuring(c):
		return h.notHolderFault()
	case c.err != nil && h.surelyOwnsKeyDuring(c):
		return model.Faultf(model.Validity, "%s was promised the key for another %v", h.name, h.promisedUntil().Sub(c.answered).Round(time.Microsecond))
	case c.err != nil && !h.revoked:
		h.lose()
	}
	return nil
}

func (s *keyState) judgeRenew(c *call) *model.Fault {
	h := c.subject
	if f := judgeHolderOnlyCall(c); f != nil {
		return f
	}
	if h.mayLockKeyDuring(c) { // even after ErrLost, some nodes of a quorum may have renewed
		s.allowNewTerm(h, c)
	}
	if c.err == nil {
		if !c.answered.Before(h.validUntil) { // after expiry, a layer may adopt the caller's token
			h.minToken = min(h.minToken, c.lease.Token)
		}
		h.termEnd = c.leaseWithStart().Until() // a shorter term may replace a longer one
		h.validUntil = h.termEnd
		h.maxToken = max(h.maxToken, c.lease.Token)
	}
	return nil
}

// applyUnknownRenew records a Renew with an unknown outcome. c must not assert a new token.
func (s *keyState) applyUnknownRenew(c *call) {
	h := c.subject
	s.longestAsked = max(s.longestAsked, c.lease.TTL)
	h.termEnd = earlier(h.termEnd, c.leaseWithStart().Until())
	h.validUntil = earlier(h.validUntil, h.termEnd)
	if h.mayLockKeyDuring(c) {
		s.allowNewTerm(h, c)
	}
}

func (s *keyState) judgeRelease(c *call) *model.Fault {
	h := c.subject
	mayHaveFreed := backend.SentAgain(c.err)
	if !mayHaveFreed {
		if f := s.judgeReleaseAnswer(c); f != nil {
			return f
		}
	}
	switch {
	case h.revoked && c.lease.Token != 0: // releasing a revoked hold leaves the key locked
	case h.revoked, c.err != nil && !mayHaveFreed:
		h.lose()
	default:
		h.freed = h.freed || h.surelyOwnsKeyDuring(c)
		h.end()
	}
	return nil
}

func (s *keyState) judgeReleaseAnswer(c *call) *model.Fault {
	h := c.subject
	taker := s.find(func(other *hold) bool {
		return other.surelyLocksKeyDuring(c) && !other.shared && (other != h || h.revoked)
	})
	free := s.find(func(other *hold) bool { return other.mayLockKeyDuring(c) }) == nil
	valid := c.answered.Before(c.lease.Until())
	longOver := c.asked.After(s.latestEnd(c.lease.Start, c.lease.TTL))
	switch lost := c.err != nil; {
	case c.lease.Token == 0 && lost:
		return model.Faultf(model.NoOrphans, "a Release without a token has lost nothing, want nil (see backend.ReleaseAnswer)")
	case c.lease.Token == 0:
		return nil
	case lost && valid && h.surelyOwnsKeyDuring(c):
		return model.Faultf(model.Validity, "%s holds the key, want nil", h.name)
	case lost && valid && free && h.freed:
		return model.Transientf(model.Repetition, "the key is free and the term of %s goes on, want nil (see backend.ReleaseAnswer)", h.name)
	case !lost && taker != nil:
		return model.Faultf(model.Ownership, "the key is locked for %s, want ErrLost (see backend.ReleaseAnswer)", taker.name)
	case !lost && free && longOver && !s.Unfenced:
		return model.Timingf(model.Repetition, "the term of %s is long over, want ErrLost (see backend.ReleaseAnswer)", h.name)
	}
	return nil
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
