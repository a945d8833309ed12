package quorum

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// ballot is one attempt to acquire a lease. It sends the requests, and acts on what its
// acquireTally decides. Only the goroutine that collects the votes changes a ballot.
type ballot struct {
	q    *Backend
	ctx  context.Context
	call *call

	// want is the requested lease, with the ticket that is sent to the nodes.
	want backend.Lease

	ticket string // the caller's ticket, which the grant returns unchanged
	votes  *votes[backend.Lease]

	// held is the granted lease. It is set before the round is closed as successful.
	held backend.Lease

	tie       tieBreak
	inspected []int // the nodes for which inspectForPark has run

	anyNodeMissed atomic.Bool // a node has failed or refused; any goroutine may set it
	acquireTally
}

// advance examines the votes so far, and asks nodes to raise their tokens where needed. It reports
// whether the votes decide the attempt.
func (b *ballot) advance() bool {
	if b.count(isOK) >= b.need {
		b.dropSkewedGrants()
	}
	if b.count(isOK) >= b.need { // count again, since dropSkewedGrants may have discarded grants
		b.chooseToken()
		if !b.shared {
			b.raiseTokens()
		}
	}
	// Look for duplicate servers and for nodes that are set aside only after a node has failed or
	// refused. Until then, only the tokens matter.
	if b.count(isFailed) > 0 {
		b.dropSelfCausedRefusals()
		now := time.Now()
		// A tied vote goes on counting on a node that stalls, since only that node can outvote an
		// orphan.
		if !b.tie.hasBegun() {
			b.aside = b.q.nodesWhere(func(n *node) bool {
				return b.replies[n.index].has(isReplyPending) && n.health.stateAt(now).aside
			})
		}
		b.breakTie(now)
	}
	if b.verdict() == agreed && !b.grantedBefore {
		return b.checkOtherParks()
	}
	return b.verdict() != undecided
}

// checkOtherParks reports whether the nodes that may have parks of another list have answered. If one
// has this key parked, the attempt is refused, since that list's majority may have the park. A park
// that is about to end shows by its old token.
func (b *ballot) checkOtherParks() bool {
	answered, parked := true, false
	for _, p := range b.votes.parks {
		isOwnGrant := func(r *acquireReply) bool { return r.has(isOK) && slices.Contains(p.ownOn, r.node) }
		if b.countFunc(isOwnGrant) >= p.half {
			continue // no majority has a park, although a copy may have one that has ended
		}
		for _, i := range p.listedOn {
			r := &b.replies[i]
			if isQuarantined(r.err) && !slices.Contains(b.inspected, i) {
				b.inspectForPark(i)
			}
			isOld := r.has(isHeld) && r.value.TTL > 0 && r.value.Token < b.proposed-backend.Token(b.q.maxTTL.Microseconds())
			parked = parked || isOld || b.refusalSuggestsPark(r)
			answered = answered && (!mayYetGrant(r) || b.q.nodes[i].health.stateAt(time.Now()).aside)
		}
	}
	b.parkedElsewhere = answered && parked
	return answered
}

// inspectForPark replaces the vote of a quarantined node with a refusal if that node has the key parked.
// Such a node refuses nobody by itself, but it may have kept its data.
func (b *ballot) inspectForPark(i int) {
	quarantine, own := b.replies[i].err, b.token
	b.inspected = append(b.inspected, i)
	b.replies[i].replyKind = isAwaited
	b.votes.ask(b.ctx, b.q.nodes[i], b.q.opts.NodeTimeout, func(ctx context.Context, n *node) (backend.Lease, error) {
		if seen, err := n.stack.Inspect(ctx, b.want.Key); err == nil && seen.Parked && seen.Token != own {
			return backend.Lease{Token: seen.Token, TTL: seen.Left}, backend.ErrHeld
		}
		return backend.Lease{}, quarantine
	})
}

// raiseTokens repeats the Acquire on each node that granted less than the chosen token, with that
// token as the floor.
func (b *ballot) raiseTokens() {
	raised := b.want
	raised.Token = b.token
	for i, r := range b.replies {
		if r.has(isOK) && !r.has(isReplyPending) && r.value.Token < b.token {
			b.replies[i].replyKind |= isRaising
			b.askNode(i, raised, afterOwn)
		}
	}
}

// finish collects the votes, and returns the result of Acquire.
func (b *ballot) finish() (backend.Lease, error) {
	defer b.call.end()
	err := b.votes.collect(b.ctx, b.advance)
	if v := b.verdict(); err == nil && v != agreed {
		err = b.fail(v)
	}
	if err != nil {
		b.votes.close(false)
		// Report with the error whether readers hold the key, since a writer may have to stop new
		// readers.
		return backend.Lease{Token: b.holderToken(), Shared: b.countFunc(isRefusalByReaders) > 0}, err
	}

	got := b.lease(b.want)
	b.held = got
	b.call.noteGrant(got)
	b.votes.close(true)
	if b.anyNodeMissed.Load() {
		b.q.repairs.plan(b.ctx, b.call, got)
	}
	got.Ticket = b.ticket
	return got, nil
}

// holderToken returns the token that a majority of the nodes reported in their refusals, or zero if
// there is no such token.
func (b *ballot) holderToken() backend.Token {
	for _, candidate := range b.replies {
		token := candidate.value.Token
		names := func(r *acquireReply) bool { return r.has(isHeld) && r.value.Token == token }
		if b.countFunc(names) >= b.need {
			return token
		}
	}
	return 0
}

// fail returns the error of an attempt that has not succeeded. If that error is ErrHeld, fail also
// releases the attempt on each node that may have granted it, since ErrHeld promises that nothing
// is left behind.
func (b *ballot) fail(v verdict) error {
	failure := b.votes.failure()
	failure.Verdict = nil // an Acquire never fails with ErrLost
	switch v {
	case refused:
		failure.Verdict = backend.ErrHeld
	case splitVote:
		if err := b.explainSplit(failure); err != nil {
			return err
		}
	}
	if failure.Verdict != nil {
		spent := b.want
		spent.Ticket = "" // release without the ticket, to keep the caller's place in the queue
		mayHaveGranted := b.q.nodesWhere(func(n *node) bool { return !needsNoRelease(b.replies[n.index].err) })
		b.q.releaseInBackground(b.ctx, b.call, spent, mayHaveGranted)
	}
	return failure
}

// needsNoRelease reports whether a node's answer to an Acquire proves that there is nothing to
// release. A refusal proves it, unless the request was sent twice: the node may then still grant
// the other copy.
func needsNoRelease(err error) bool {
	return errors.Is(err, backend.ErrHeld) && !backend.SentAgain(err)
}
