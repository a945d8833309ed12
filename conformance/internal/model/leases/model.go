package leases

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/model"
)

// Limits are the ways in which a correct backend may differ from another.
type Limits struct {
	Unfenced bool // tokens are zero, or mean nothing
	Endless  bool // a lease may outlast its term by any time

	// The contract lets a server free a key any time late, and a harness bounds that only for the term
	// that it names. So a term of up to Term has to be over Late after its end, and a longer one never.
	Term, Late time.Duration
}

// latestEnd returns the time by which a term has to be over, if the store began it before a time.
func (l Limits) latestEnd(began time.Time, term time.Duration) time.Time {
	if l.Endless || term > l.Term {
		return began.AddDate(100, 0, 0)
	}
	return began.Add(term + l.Late)
}

// sayLate ends the text of a fault that a key which is freed late would explain.
const sayLate = " (if the store frees keys that late, set Harness.Late)"

// hold is what the model knows of one owner.
type hold struct {
	name, secret string

	granted bool // at some time
	shared  bool
	parked  bool // at some time since its grant
	revoked bool
	refused bool // so the backend may go on refusing it
	lost    bool // the key is not the owner's, although it may still be locked
	freed   bool // by its own Release

	// The token is in this range. A Renew that asserts a larger token need not change it.
	least, most backend.Token
	first       backend.Token // of its first grant; a park goes on under the token that it began with

	longest time.Duration // of the terms that it has asked for

	term, park time.Time // until when the key was promised to stay locked
	valid      time.Time // until when the owner may rely on it; a repeated Acquire promises more
	over       time.Time // by when the hold has to be over
}

func (h *hold) promised() time.Time { return later(h.term, h.park) }

// locks reports whether h had to lock the key during the whole call, and mayLock whether it could.
func (h *hold) locks(c *call) bool   { return c.answered.Before(h.promised()) }
func (h *hold) mayLock(c *call) bool { return c.asked.Before(h.over) }

// owns reports whether h had to be the holder during the whole call, and mayOwn whether it could.
func (h *hold) owns(c *call) bool   { return h.locks(c) && !h.revoked }
func (h *hold) mayOwn(c *call) bool { return h.mayLock(c) && !h.revoked && !h.lost }

// lose withdraws the promises. The key may stay locked.
func (h *hold) lose() {
	h.lost = true
	h.term = time.Time{}
	h.park = time.Time{}
}

// end makes the key free of h.
func (h *hold) end() {
	h.lose()
	h.over = time.Time{}
}

// state is the model of one key. Its methods judge a call and, if it has no fault, apply it.
type state struct {
	Limits
	holds   []*hold
	longest time.Duration // of all terms and parks that were asked for
}

// judge returns the fault of a call whose answer is definite, or nil.
func (s *state) judge(c *call) *model.Fault {
	s.longest = max(s.longest, c.lease.TTL, c.park)
	if f := s.judgeError(c); f != nil {
		return f
	}
	overdue := s.find(func(h *hold) bool { return !h.over.IsZero() && !h.mayLock(c) }) != nil
	granted := c.verb == acquireVerb && c.err == nil
	f := s.judgeAnswer(c)
	if f != nil && overdue && !granted && !strings.HasSuffix(f.Text, sayLate) {
		f.Text += sayLate
	}
	return f
}

func (s *state) judgeAnswer(c *call) *model.Fault {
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

func (s *state) judgeError(c *call) *model.Fault {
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
	if h := s.revealedBy(c.err.Error(), nil); h != nil {
		return model.Faultf(model.Errors, "the error contains the Owner of %s, which is a secret", h.name)
	}
	return nil
}

// revealedBy returns an owner whose secret is in text, or nil. It overlooks the caller's.
func (s *state) revealedBy(text string, caller *hold) *hold {
	return s.find(func(h *hold) bool { return h != caller && strings.Contains(text, h.secret) })
}

func (s *state) find(match func(*hold) bool) *hold {
	if i := slices.IndexFunc(s.holds, match); i >= 0 {
		return s.holds[i]
	}
	return nil
}

// highest returns the largest token of all holds but one, which may be nil.
func (s *state) highest(except *hold) (token backend.Token) {
	for _, h := range s.holds {
		if h != except {
			token = max(token, h.most)
		}
	}
	return token
}

func (s *state) judgeGrant(c *call) *model.Fault {
	h := c.by
	excluded := func(other *hold) bool { return other != h && !(other.shared && c.got.Shared) }
	if rival := s.find(func(other *hold) bool { return excluded(other) && other.locks(c) }); rival != nil {
		return model.Provenf(model.Exclusion, "two held the key at once: %s got it %v before the end of the validity that %s was promised",
			h.name, rival.promised().Sub(c.answered).Round(time.Microsecond), rival.name)
	}
	if h.revoked {
		return model.Faultf(model.Ownership, "%s got the key although its hold was revoked", h.name)
	}
	if f := cmp.Or(s.judgeFields(c), s.judgeToken(c)); f != nil {
		return f
	}
	for _, other := range s.holds {
		if excluded(other) {
			other.end()
		}
	}
	renewed := c.granted()
	if h.owns(c) { // a repeated Acquire keeps its Start, but starts the term anew
		renewed.Start = c.asked
	}
	s.grant(h, c, renewed.Until())
	return nil
}

// grant notes the grant that c has returned. It shortens no promise.
func (s *state) grant(h *hold, c *call, until time.Time) {
	h.granted = true
	h.lost = false
	h.shared = c.got.Shared
	if h.first <= s.highest(h) { // this is a new hold
		h.first = c.got.Token
	}
	h.least = c.got.Token
	h.most = max(h.most, c.got.Token)
	h.term = later(h.term, until)
	h.valid = later(h.valid, c.granted().Until())
	s.mayRestart(h, c)
}

// mayRestart notes that c may have started the term of h anew. A backend that never shortens a term
// may use the longest that h has had.
func (s *state) mayRestart(h *hold, c *call) {
	h.longest = max(h.longest, c.lease.TTL)
	s.mayLast(h, c, h.longest)
}

// mayLast notes that c may have locked the key for h for that long.
func (s *state) mayLast(h *hold, c *call, d time.Duration) {
	h.over = later(h.over, s.latestEnd(c.answered, d))
}

// judgeFields compares a grant with the lease that was asked for.
func (s *state) judgeFields(c *call) *model.Fault {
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
	case s.revealedBy(got.Ticket, c.by) != nil:
		return model.Faultf(model.Ownership, "the Ticket of the grant contains another's Owner, which is a secret")
	}
	return nil
}

func (s *state) judgeToken(c *call) *model.Fault {
	h, floor, got := c.by, c.lease.Token, c.got
	if s.Unfenced || got.Shared {
		return nil
	}
	others := s.highest(h)
	keepsToken := h.owns(c) && c.answered.Before(h.valid) && floor <= h.least
	switch {
	case got.Token < max(floor, 1):
		return model.Provenf(model.Tokens, "the token is %d, want at least %d", got.Token, max(floor, 1))
	case got.Token < h.least: // a layer may forget a token when its lease runs out
		return model.Faultf(model.Tokens, "the token is %d, want at least %d", got.Token, h.least)
	case got.Token <= others:
		return model.Provenf(model.Tokens, "the token is %d, want more than the %d of an earlier hold", got.Token, others)
	case got.Token > h.most && keepsToken:
		return model.Faultf(model.Repetition, "the token of a holder has changed to %d, want %d", got.Token, h.most)
	case got.First != 0 && (got.First <= others || got.First > got.Token):
		return model.Provenf(model.Tokens, "First is %d, want zero or a token from %d to %d, which no earlier hold had", got.First, others+1, got.Token)
	}
	return nil
}

func (s *state) judgeRefusal(c *call) *model.Fault {
	h := c.by
	if h.owns(c) {
		return model.Faultf(model.Repetition, "%s holds the key, want the grant again", h.name)
	}
	if f := s.judgeRefusalFields(c); f != nil {
		return f
	}
	mayBeRefused := h.refused || h.granted || c.lease.Reader
	h.refused = true
	if !mayBeRefused && s.find(func(other *hold) bool { return other.mayLock(c) }) == nil {
		return model.Passingf(model.NoOrphans, "every hold was released or is long over, want a grant")
	}
	return nil
}

// judgeRefusalFields checks the lease that comes with ErrHeld. Each field may be zero, or as in the call.
func (s *state) judgeRefusalFields(c *call) *model.Fault {
	want, got := c.lease, c.got
	if h := s.revealedBy(got.Key+got.Owner+got.Ticket, c.by); h != nil {
		return model.Faultf(model.Ownership, "the lease that comes with ErrHeld contains the Owner of %s, with which anybody can release that hold; "+
			"return only the holder's token and the rest of its term", h.name)
	}
	holder := s.find(func(h *hold) bool { return h.owns(c) && !h.shared })
	switch {
	case got.Key != "" && got.Key != want.Key, got.Owner != "" && got.Owner != want.Owner:
		return model.Faultf(model.Ownership, "the lease that comes with ErrHeld has another Key or Owner than the call")
	case got.Token < 0 || got.Token > backend.MaxToken:
		return model.Faultf(model.Tokens, "the lease that comes with ErrHeld has the token %d", got.Token)
	case s.exceedsEveryTerm(c, got.TTL):
		return model.Faultf(model.Validity, "the lease that comes with ErrHeld has a TTL of %v, want the rest of the holder's term"+sayLate, got.TTL)
	case holder == nil || errors.Is(c.err, backend.ErrSplit):
		return nil
	case got.Shared:
		return model.Passingf(model.Sharing, "the lease that comes with ErrHeld has Shared, but %s holds the key alone", holder.name)
	case got.Token != want.Token && !s.mayBeTokenOf(holder, got.Token):
		return model.Passingf(model.Tokens, "the lease that comes with ErrHeld has the token %d, want zero or the %d of %s", got.Token, holder.least, holder.name)
	}
	return nil
}

func (s *state) exceedsEveryTerm(c *call, rest time.Duration) bool {
	return c.asked.Add(rest).After(s.latestEnd(c.asked, s.longest))
}

// mayBeTokenOf reports whether a backend may tell others of that token for h.
func (s *state) mayBeTokenOf(h *hold, token backend.Token) bool {
	return s.Unfenced || token == 0 || h.first <= token && token <= h.most
}

// judgeAsHolder checks the answer of a call that succeeds for the holder, and is ErrLost for others.
func judgeAsHolder(c *call) *model.Fault {
	h := c.by
	switch {
	case c.err == nil && !h.mayOwn(c):
		return model.Faultf(model.Ownership, "%s does not hold the key, want ErrLost", h.name)
	case c.err != nil && h.owns(c):
		return model.Faultf(model.Validity, "%s was promised the key for another %v", h.name, h.promised().Sub(c.answered).Round(time.Microsecond))
	case c.err != nil && !h.revoked:
		h.lose()
	}
	return nil
}

func (s *state) judgeRenew(c *call) *model.Fault {
	h := c.by
	if f := judgeAsHolder(c); f != nil {
		return f
	}
	if h.mayLock(c) { // even after ErrLost, some nodes of a quorum may have renewed
		s.mayRestart(h, c)
	}
	if c.err == nil {
		if !c.answered.Before(h.valid) { // a layer may have forgotten the token, and take the caller's
			h.least = min(h.least, c.lease.Token)
		}
		h.term = c.started().Until() // a shorter term may replace a longer one
		h.valid = h.term
		h.most = max(h.most, c.lease.Token)
	}
	return nil
}

// mayHaveRenewed applies a Renew whose outcome is unknown, and which has asserted no new token.
func (s *state) mayHaveRenewed(c *call) {
	h := c.by
	s.longest = max(s.longest, c.lease.TTL)
	h.term = earlier(h.term, c.started().Until())
	h.valid = earlier(h.valid, h.term)
	if h.mayLock(c) {
		s.mayRestart(h, c)
	}
}

func (s *state) judgeRelease(c *call) *model.Fault {
	h := c.by
	mayHaveFreed := backend.SentAgain(c.err)
	if !mayHaveFreed {
		if f := s.judgeReleaseAnswer(c); f != nil {
			return f
		}
	}
	switch {
	case h.revoked && c.lease.Token != 0: // the key stays locked
	case h.revoked, c.err != nil && !mayHaveFreed:
		h.lose()
	default:
		h.freed = h.freed || h.owns(c)
		h.end()
	}
	return nil
}

func (s *state) judgeReleaseAnswer(c *call) *model.Fault {
	h := c.by
	taker := s.find(func(other *hold) bool { return other.locks(c) && !other.shared && (other != h || h.revoked) })
	free := s.find(func(other *hold) bool { return other.mayLock(c) }) == nil
	valid := c.answered.Before(c.lease.Until())
	longOver := c.asked.After(s.latestEnd(c.lease.Start, c.lease.TTL))
	switch lost := c.err != nil; {
	case c.lease.Token == 0 && lost:
		return model.Faultf(model.NoOrphans, "a Release without a token has lost nothing, want nil (see backend.ReleaseAnswer)")
	case c.lease.Token == 0:
		return nil
	case lost && valid && h.owns(c):
		return model.Faultf(model.Validity, "%s holds the key, want nil", h.name)
	case lost && valid && free && h.freed:
		return model.Passingf(model.Repetition, "the key is free and the term of %s goes on, want nil (see backend.ReleaseAnswer)", h.name)
	case !lost && taker != nil:
		return model.Faultf(model.Ownership, "the key is locked for %s, want ErrLost (see backend.ReleaseAnswer)", taker.name)
	case !lost && free && longOver && !s.Unfenced:
		return model.Faultf(model.Repetition, "the term of %s is long over, want ErrLost (see backend.ReleaseAnswer)", h.name)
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
