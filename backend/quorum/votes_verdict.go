package quorum

// This file decides votes. Nothing in it reads a clock, takes a lock or sends a request.

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// reply is one node's latest answer to a call.
type reply[T any] struct {
	replyKind
	node  int
	value T
	err   error
}

// replyKind is a set of flags that classifies a reply, so that counting does not unwrap errors
// again.
type replyKind uint8

const (
	isAwaited      replyKind = 1 << iota // there is no reply yet
	isRaising                            // the node was asked for a larger token, and will reply again
	isOK                                 // the node has succeeded
	isFailed                             // the node has returned an error
	isHeld                               // the node has returned ErrHeld
	isLost                               // the node has returned ErrLost
	isAskedAgain                         // the awaited reply replaces a refusal
	isReplyPending = isAwaited | isRaising
)

func (k replyKind) has(anyOf replyKind) bool { return k&anyOf != 0 }

func kindOf(err error) replyKind {
	switch {
	case err == nil:
		return isOK
	case errors.Is(err, backend.ErrHeld):
		return isFailed | isHeld
	case errors.Is(err, backend.ErrLost):
		return isFailed | isLost
	}
	return isFailed
}

// discard turns a reply into a failure. It keeps the isRaising flag: if a request to raise the
// node's token is in flight, its answer must still replace this reply.
func (r *reply[T]) discard(why error) {
	r.replyKind &= isRaising
	r.replyKind |= isFailed
	r.err = why
}

// verdict is the state of a vote.
type verdict uint8

const (
	undecided verdict = iota
	agreed
	refused        // a definite failure: ErrHeld for an Acquire, and ErrLost for other calls
	splitVote      // an Acquire is refused, but no other client was seen to have a majority
	outcomeUnknown // too many nodes have failed for any other verdict
)

// tally has the replies that were counted so far.
type tally[T any] struct {
	need    int        // how many of the configured nodes make a majority
	replies []reply[T] // indexed by node

	// untouched lists, for a Release, the nodes that never received an Acquire of the lease.
	// Release can't assume that the key is free on such a node before it answers, since another
	// owner may hold the key there. ErrLost from such a node does not mean that the lease was lost.
	untouched []int
}

func (t *tally[T]) count(anyOf replyKind) (n int) {
	for i := range t.replies {
		if t.replies[i].has(anyOf) {
			n++
		}
	}
	return n
}

func (t *tally[T]) countFunc(is func(*reply[T]) bool) (n int) {
	for i := range t.replies {
		if is(&t.replies[i]) {
			n++
		}
	}
	return n
}

// results returns the values of the nodes that have succeeded.
func (t *tally[T]) results() (values []T) {
	for _, r := range t.replies {
		if r.has(isOK) {
			values = append(values, r.value)
		}
	}
	return values
}

// verdict returns the outcome so far of a call on a held lease, such as Renew or Release. The call
// is refused if so many nodes have lost the lease that no majority can agree.
func (t *tally[T]) verdict() verdict {
	yes := t.count(isOK)
	no := t.countFunc(func(r *reply[T]) bool { return r.has(isLost) && !slices.Contains(t.untouched, r.node) })
	more := t.count(isReplyPending)
	spare := len(t.replies) - t.need // the nodes that a majority can do without
	switch {
	case yes >= t.need:
		return agreed
	case no > spare:
		return refused
	// The outstanding replies are too few to bring about either success or a refusal.
	case yes+more < t.need && no+more <= spare:
		return outcomeUnknown
	}
	return undecided
}

func (t *tally[T]) agreed() bool   { return t.verdict() == agreed }
func (t *tally[T]) definite() bool { return t.agreed() || t.verdict() == refused }

// acquireReply is a node's reply to an Acquire. In a refusal, Token is the key's last token, and
// TTL is how long the key stays locked.
type acquireReply = reply[backend.Lease]

// mayYetGrant reports whether the node has not granted the lease, but a reply is still to come.
func mayYetGrant(r *acquireReply) bool { return r.has(isReplyPending) && !r.has(isOK) }

func isSharedGrant(r *acquireReply) bool      { return r.has(isOK) && r.value.Shared }
func isRefusalByReaders(r *acquireReply) bool { return r.has(isHeld) && r.value.Shared }

// acquireTally is the tally of an Acquire. The attempt succeeds when a majority of all nodes have
// the same token. A node's token is the last that it granted or confirmed to this owner. A shared
// lease needs only a majority of grants, whose tokens may differ.
type acquireTally struct {
	*tally[backend.Lease]
	aside []int // the nodes whose outstanding replies the attempt does not count on

	// grantedBefore is true if this call is a repeat, and an earlier call has already returned the
	// lease to the caller.
	grantedBefore bool

	choice tokenChoice
	token  backend.Token // the token that a majority must reach

	// proposed is the token that a node with time-based tokens derives from the attempt's Start.
	proposed backend.Token

	// floor is the minimum token of a reader, or of an owner whose last lease has ended. Only
	// ballot.raiseTokens sends it to the nodes, which would take it in a first request for a repair.
	floor backend.Token

	shared bool // the lease is a shared one

	parkedElsewhere bool // a node has the key parked, perhaps by a majority of another list
}

// tokenChoice says how far the token of an attempt is settled.
type tokenChoice uint8

const (
	tokenNotChosen tokenChoice = iota
	tokenChosen
	tokenFixed // the caller was told the token before, so it can't change
)

// verdict decides an Acquire. Before it reports a failure, it waits until either a majority has
// answered or no majority can. The first means that the key is held, and the second means an
// outage.
//
// If the caller was granted the lease before, it is refused only if a majority of the nodes refuse,
// since the nodes that did not answer may still hold the key for it.
func (s *acquireTally) verdict() verdict {
	if s.parkedElsewhere {
		return refused
	}
	if s.hasMajority() {
		return agreed
	}

	refusals := s.count(isHeld)
	answers := refusals + s.count(isOK)
	tooFewAnswers := answers < s.need
	enoughMayAnswer := answers+s.countFunc(mayYetGrant) >= s.need
	mayStillHold := s.grantedBefore && refusals < s.need
	switch {
	case tooFewAnswers && enoughMayAnswer, s.possibleVotes() >= s.need:
		return undecided
	case tooFewAnswers, mayStillHold:
		return outcomeUnknown
	case s.seesHolder():
		return refused
	}
	return splitVote
}

// isTied reports whether a majority has answered, but with both grants and refusals, so that the
// remaining nodes would decide.
func (s *acquireTally) isTied() bool {
	isSplit := s.choice == tokenNotChosen && s.count(isOK) > 0 && s.count(isOK|isHeld) >= s.need
	return isSplit && s.verdict() == undecided
}

// seesYoungerRival reports whether a node has refused with the token of an attempt that began no
// earlier than this one. It ignores a token that is ahead of the clock, or each new attempt would
// give way to the same orphan.
func (s *acquireTally) seesYoungerRival(now time.Time) bool {
	newest := backend.Token(now.UnixMicro())
	return slices.ContainsFunc(s.replies, func(r acquireReply) bool {
		return r.has(isHeld) && s.proposed <= r.value.Token && r.value.Token <= newest
	})
}

// hasMajority reports whether the attempt has succeeded.
func (s *acquireTally) hasMajority() bool {
	if s.shared {
		return s.count(isOK) >= s.need
	}
	return s.choice != tokenNotChosen && s.countFunc(s.grantedChosenToken) >= s.need
}

func (s *acquireTally) grantedChosenToken(r *acquireReply) bool {
	return r.has(isOK) && r.value.Token == s.token
}

// possibleVotes returns how many nodes have granted the chosen token or may still do so. It is used
// once a majority has answered. It does not count on a node that is set aside, even if a ping to
// that node is in flight. Otherwise clients that have split the other nodes' votes would all wait
// for the ping to time out.
func (s *acquireTally) possibleVotes() (n int) {
	for i, r := range s.replies {
		var possible bool
		switch {
		case r.has(isOK):
			// If the token is fixed, a node that has granted a larger token can never agree, since
			// a node's token can't be lowered.
			tooHigh := !s.shared && s.choice == tokenFixed && r.value.Token > s.token
			possible = r.has(isReplyPending) || !tooHigh
		case r.has(isReplyPending):
			possible = s.grantedBefore || !slices.Contains(s.aside, i)
		}
		if possible {
			n++
		}
	}
	return n
}

// seesHolder reports whether the refusals show that another client holds the key. A holder has the
// same token on a majority, so the evidence is a majority of refusals with one token. There are two
// exceptions:
//
//   - Another node has granted that token to this attempt, or may be about to. Several competing
//     attempts then merely have equal tokens. A node may grant any token from the proposed one up,
//     since it counts on from the key's last token if that is ahead of the clock.
//   - The refusals have no token, and another node has granted the key.
//
// Readers have no common token, so a majority that has readers counts as a holder too.
func (s *acquireTally) seesHolder() bool {
	if s.countFunc(isRefusalByReaders) >= s.need {
		return true
	}
	return slices.ContainsFunc(s.replies, func(a acquireReply) bool {
		token := a.value.Token
		supports := func(r *acquireReply) bool { return r.has(isHeld) && r.value.Token == token }
		contradicts := func(r *acquireReply) bool {
			if mayYetGrant(r) {
				return token != 0 && token >= s.proposed
			}
			return r.has(isOK) && (r.value.Token == token || token == 0)
		}
		return s.countFunc(supports) >= s.need && s.countFunc(contradicts) == 0
	})
}

// chooseToken decides, once a majority has granted, whether the lease is shared, and what its token
// is. A shared lease gets the largest token that a majority of the nodes has reached. Any later
// writer asks one of those nodes, and so gets a larger token.
func (s *acquireTally) chooseToken() {
	if s.choice == tokenFixed {
		return
	}
	s.shared = s.countFunc(isSharedGrant) > 0
	if s.shared {
		tokens := make([]backend.Token, 0, 8)
		for _, r := range s.replies {
			if r.has(isOK) {
				tokens = append(tokens, r.value.Token)
			}
		}
		s.token = reachedByMajority(tokens, s.need)
	} else {
		s.token = s.nextToken()
	}
	s.choice = tokenChosen
}

// nextToken returns the token that the nodes should agree on for an exclusive lease. It keeps the
// previous choice while a majority can still reach that token. Otherwise, and the first time, it
// chooses the largest token granted so far, or the floor if that is larger.
//
// A node that has granted more than the chosen token never counts. It may have given the chosen
// token to another holder before, and ended that lease early because its clock jumped. Two holds
// would then share a token.
func (s *acquireTally) nextToken() (top backend.Token) {
	mayAgree := s.countFunc(func(r *acquireReply) bool {
		notAbove := r.has(isOK) && r.value.Token <= s.token
		return notAbove || mayYetGrant(r)
	})
	if s.choice == tokenChosen && mayAgree >= s.need {
		return s.token
	}
	for _, r := range s.replies {
		if r.has(isOK) {
			top = max(top, r.value.Token)
		}
	}
	return max(top, s.floor)
}

// lease builds the granted lease from the replies of the nodes that granted the chosen token. Its
// TTL lasts as long as a majority of the quorum still holds the key with that token.
//
// Its First is the largest First in those replies, which is above the token of every earlier hold:
// an earlier hold stored its token on a majority, and so on one of those nodes.
func (s *acquireTally) lease(want backend.Lease) backend.Lease {
	terms := make([]time.Duration, 0, 8) // each term is counted from want.Start
	for _, r := range s.replies {
		counts := s.grantedChosenToken(&r) || s.shared && r.has(isOK)
		if !counts {
			continue
		}
		got := r.value
		if !got.Start.IsZero() && got.Start.Before(want.Start) {
			// Subtract the part of the node's term that had elapsed before want.Start.
			got.TTL -= want.Start.Sub(got.Start)
		}
		terms = append(terms, got.TTL)
		want.First = max(want.First, cmp.Or(got.First, got.Token))
	}
	want.Token = s.token
	want.TTL = reachedByMajority(terms, s.need)
	want.Shared = s.shared
	if s.shared {
		want.First = 0 // a reader owns no tokens
	}
	return want
}

// reachedByMajority returns the largest v such that at least need of the values are v or more. It
// sorts values in place.
func reachedByMajority[T cmp.Ordered](values []T, need int) T {
	slices.Sort(values)
	return values[len(values)-need]
}
