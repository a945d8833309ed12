package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Batches reports whether self is q, and all nodes offer batches.
func (q *Backend) Batches(self backend.Backend) bool {
	lacksBatches := func(n *node) bool { return !n.stack.CanBatch() }
	return self == backend.Backend(q) && !slices.ContainsFunc(q.nodes, lacksBatches)
}

// AcquireBatch acquires each lease as Acquire does, but sends each node one request for all of
// them. Each lease needs a majority of its own. Follow-up requests, which raise a token or undo the
// grants of a refused lease, are not batched. A node that declines the batch gets a separate
// Acquire for each lease.
func (q *Backend) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if err := backend.ValidateBatch(wants); err != nil {
		return nil, err
	}

	// From here on, an error is reported in the result of each valid lease, not as the error of
	// AcquireBatch.
	isValid := func(l backend.Lease) bool { return q.validate(l) == nil }
	err := ErrClosed
	if q.inFlight.Begin() {
		defer q.inFlight.End()
		err = ctx.Err()
		if err == nil && slices.ContainsFunc(wants, isValid) {
			err = q.prepare(ctx)
		}
	}
	results := make([]backend.Result, len(wants))
	shared := &batch{
		ballots: make([]*ballot, len(wants)),
		parts:   make([][]batchPart, len(q.nodes)),
		round:   newRound(),
	}
	defer shared.close(true)
	for i, want := range wants {
		switch invalid := q.validate(want); {
		case invalid != nil:
			results[i].Err = invalid
		case err != nil:
			results[i].Err = q.wrap("acquire", want.Key, err)
		default:
			shared.ballots[i] = q.startBallot(ctx, want.Clone().Started(), shared)
		}
	}

	for _, parts := range shared.parts {
		if len(parts) > 0 {
			q.spawn(func() { shared.send(ctx, parts) })
		}
	}
	if err == nil && slices.ContainsFunc(wants, isValid) {
		limits := q.lists.awaitRecord(ctx, time.Now().Add(q.maxTTL), time.Time{})
		for _, b := range shared.ballots {
			if b != nil {
				b.votes.restriction = limits
			}
		}
	}
	shared.collect(ctx, results)
	return results, nil
}

// batch is one call of AcquireBatch. For 100 free keys on three nodes, it sends 3 requests instead
// of 300 or more.
type batch struct {
	// ballots has one entry for each lease. An entry is nil once its lease has a result.
	ballots []*ballot

	parts [][]batchPart // for each node, the ballots' initial requests to it

	// round wakes the collecting goroutine whenever a vote arrives for any of the ballots.
	round
}

// collect counts the votes until each lease has its result. One goroutine does that for all
// ballots, in their order, so that a simulation can be repeated exactly.
func (s *batch) collect(ctx context.Context, results []backend.Result) {
	ended := s.await(ctx, func() bool {
		for i, b := range s.ballots {
			// A tied ballot also acts when its pause is over, without a new vote.
			mayAdvance := b != nil && (b.votes.hasUnread() || b.tie.hasBegun())
			if !mayAdvance {
				continue
			}
			if b.votes.drain(b.advance) {
				results[i].Lease, results[i].Err = b.end(nil)
				s.ballots[i] = nil
			}
		}
		return !slices.ContainsFunc(s.ballots, func(b *ballot) bool { return b != nil })
	})

	// A ballot remains only if the context has ended.
	for i, b := range s.ballots {
		if b != nil {
			_, results[i].Err = b.end(b.q.wrap("acquire", b.want.Key, ended))
		}
	}
}

// batchPart is the request for one key to one node. It can be sent at once, since it is first in
// the order of that key's requests.
type batchPart struct {
	ballot  *ballot
	to      nodeRequest
	request *queuedRequest
}

// send sends the parts for one node as one request, and casts the node's vote on each.
func (s *batch) send(ctx context.Context, all []batchPart) {
	var parts []batchPart
	var wants []backend.Lease
	for _, x := range all {
		if !x.ballot.trySend(x.to) {
			x.request.done()
			continue
		}
		parts = append(parts, x)
		wants = append(wants, x.to.withOwnerSuffix(x.ballot.want))
	}
	if len(parts) == 0 {
		return
	}
	nr := parts[0].to
	nr.round = &s.round
	results, err := nr.acquireBatch(ctx, wants)
	if err == errBatchDeclined {
		for _, x := range parts {
			nr.q.sendInOrder(x.request, func() { x.ballot.askUnbatched(x.to, x.ballot.want) })
		}
		return
	}
	sent := err == nil
	for i, x := range parts {
		r := results[i]
		x.to.noteOutcome(x.ballot.call, sent, r.Err)
		if sent {
			r.Err = x.to.checkGrant(x.ballot.call, x.ballot.want, r.Lease, x.to.wrap(r.Err))
		} else {
			r.Err = errorForKey(wants[i].Key, err)
		}
		if r.Err != nil {
			x.ballot.noteMissedGrant(nr.index, r.Err)
		}
		x.to.done()
		x.ballot.votes.castWithoutWaking(nr.index, r.Lease, r.Err)
		x.request.done()
	}
	s.wake() // one wake-up covers all these votes
}

// errBatchDeclined says that a node has not accepted a batch, and has changed nothing.
var errBatchDeclined error = &backend.Error{Op: "acquire", Err: errors.ErrUnsupported}

// acquireBatch verifies which server the node reaches, and then asks it for several leases. It
// returns an error only if nothing was sent, and the results are then empty. Health tracking counts
// the batch as one request, and as a failure only if none of the leases got an answer.
func (nr nodeRequest) acquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	results := make([]backend.Result, len(wants))
	sent := false
	if err := nr.verifyIdentity(ctx); err != nil {
		return results, err
	}
	err := nr.run(ctx, func(ctx context.Context) error {
		got, err := nr.stack.AcquireBatch(ctx, wants)
		if errors.Is(err, errors.ErrUnsupported) {
			return errBatchDeclined
		}
		if err == nil && len(got) != len(wants) {
			err = resultCountError(len(got), len(wants))
		}
		sent = true
		answered := false
		for i := range results {
			r := &results[i]
			r.Err = err
			if err == nil {
				*r = got[i]
			}
			if isAnswer(r.Err) {
				answered = true
				continue
			}
			nr.server.invalidate()
			if ctx.Err() != nil {
				timeout := &timeoutError{nr.q.opts.NodeTimeout}
				r.Err = &backend.Error{Op: nr.op, Key: wants[i].Key, Err: timeout, Unsent: backend.Unsent(r.Err)}
			}
		}
		if answered {
			return nil
		}
		return results[0].Err
	})
	if sent {
		return results, nil
	}
	return results, err
}

func resultCountError(results, keys int) error {
	return fmt.Errorf("the number of its results is wrong: %d for %d keys", results, keys)
}

// errorForKey returns the error of a request for many keys, changed to name the given key.
func errorForKey(key string, err error) error {
	e, ok := errors.AsType[*backend.Error](err)
	if !ok {
		return err
	}
	own := *e
	own.Key = key
	return &own
}
