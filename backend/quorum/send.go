package quorum

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/sleep"
)

// nodeRequest is one call's request to one node, which may take several messages. Its user must
// call done.
type nodeRequest struct {
	*node
	op, key string
	forced  bool // the requests are sent even if the node is set aside

	// ping is set if this request is the health check of a node that is set aside.
	ping bool

	// round is the vote in which the node's answer is counted, or nil.
	round *round
}

// admit returns a request for the node, or an error if the node is to be skipped. A node that is
// set aside is skipped, unless its next ping is due or too few other nodes are usable.
func (n *node) admit(op, key string, r *round) (nodeRequest, error) {
	nr := nodeRequest{node: n, op: op, key: key, round: r}
	now := time.Now()
	if n.health.mayAsk(now) {
		return nr, nil
	}
	if !n.q.tooFewUsable() {
		if !n.health.startPing(now) {
			return nr, nr.setAsideError()
		}
		nr.ping = true
	}
	nr.forced = true
	return nr, nil
}

// forceAdmit admits a request even if the node is set aside.
func (n *node) forceAdmit(op, key string) nodeRequest {
	return nodeRequest{node: n, op: op, key: key, forced: true}
}

// done ends the request. If the request was a ping, done allows the node to be pinged again. Call
// done before casting the node's vote, since the vote may trigger another request to the node.
func (nr nodeRequest) done() {
	if nr.ping {
		nr.health.endPing()
	}
}

// run calls verb, which is one operation on the node, and records the outcome in the node's health.
// The operation is limited by NodeTimeout, and continues if the caller's context ends. That way the
// quorum learns the outcome, and knows what a later release has to undo.
func (nr nodeRequest) run(ctx context.Context, verb func(ctx context.Context) error) error {
	slots := nr.slots
	if nr.op == "renew" {
		slots = nr.renewalSlots
	}
	if !nr.takeInFlightSlot(slots) {
		return nr.wrap(errBusy)
	}
	defer func() { <-slots }()
	return nr.runInSlot(ctx, verb)
}

// runInSlot is like run, for a caller that has taken a slot already.
func (nr nodeRequest) runInSlot(ctx context.Context, verb func(ctx context.Context) error) error {
	// Check the node's health again, since it may have been set aside while this request waited.
	begun := time.Now()
	skippable := !nr.forced && nr.health.stateAt(begun).aside
	if skippable && !nr.q.tooFewUsable() {
		return nr.setAsideError()
	}

	nr.health.beginRequest(begun)
	bound := lazy.WithDeadline(context.WithoutCancel(ctx), begun.Add(nr.q.opts.NodeTimeout))
	defer bound.Cancel(nil)
	err := verb(bound)
	if isAnswer(err) {
		nr.health.noteAnswer(begun)
		// A node that was away may have missed releases, and may have restarted.
		nr.pending.sendSoon()
		if nr.guard != nil && nr.health.startRecheck() {
			nr.q.spawn(nr.recheckQuarantine)
		}
		return nr.wrap(err)
	}

	timedOut := sleep.IsOver(bound)
	if timedOut {
		err = &timeoutError{nr.q.opts.NodeTimeout}
	}
	err = nr.wrap(err)
	nr.server.invalidate()
	nr.health.noteFailure(err, timedOut)
	return err
}

// takeInFlightSlot waits until fewer than MaxInFlight requests are in flight. It keeps waiting
// while a caller needs the answer and the node keeps answering, so that a burst of calls succeeds.
// Otherwise it gives up after NodeTimeout, so that requests do not pile up behind a slow node.
func (nr nodeRequest) takeInFlightSlot(slots chan<- struct{}) bool {
	if tryTakeSlot(slots) {
		return true
	}
	ticker := time.NewTicker(nr.q.opts.NodeTimeout)
	defer ticker.Stop()
	for {
		select {
		case slots <- struct{}{}:
			return true
		case <-ticker.C:
			awaited := nr.round != nil && !nr.round.isClosed()
			silence := time.Since(nr.health.stateAt(time.Now()).answeredAt)
			if !awaited || silence >= nr.q.opts.NodeTimeout {
				return false
			}
		}
	}
}

func tryTakeSlot(slots chan<- struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// runAndNoteOutcome runs an operation that can give the owner the key or extend its term, and
// records the outcome in the owner's state. The caller must already have counted the request there.
func (nr nodeRequest) runAndNoteOutcome(ctx context.Context, c *call, verb func(ctx context.Context) error) error {
	sent := false
	err := nr.run(ctx, func(ctx context.Context) error {
		err := verb(ctx)
		// Decide inside the callback whether the request was sent. After a timeout, nr.run replaces
		// err with an error of its own.
		sent = isAnswer(err) || !backend.Unsent(err)
		return err
	})
	c.noteOutcome(nr.index, sent, err)
	return err
}

func (nr nodeRequest) setAsideError() error {
	last := nr.health.stateAt(time.Now()).lastErr
	return &backend.Error{Op: nr.op, Key: nr.key, Node: nr.name, Err: &nodeSetAsideError{last}}
}

func (nr nodeRequest) wrap(err error) error { return nr.node.wrap(nr.op, nr.key, err) }

var errBusy = fmt.Errorf("%w: too many calls under way", backend.ErrUnavailable)

// nodeSetAsideError is the error of a node that was not asked because it is set aside.
type nodeSetAsideError struct{ last error }

func (e *nodeSetAsideError) Error() string {
	if e.last == nil {
		return "set aside: it does not answer"
	}
	cause := e.last
	if call, ok := errors.AsType[*backend.Error](cause); ok {
		cause = call.Err // omit the earlier call's operation and key, which may differ from ours
	}
	return fmt.Sprintf("set aside: %v", cause)
}

func (e *nodeSetAsideError) Unwrap() error { return e.last }

// Is matches ErrUnavailable if the node was set aside for being silent. If the node failed with an
// error, errors.Is goes by that error instead.
func (e *nodeSetAsideError) Is(target error) bool {
	return e.last == nil && target == backend.ErrUnavailable
}

// timeoutError is the error of a request that got no answer in time. It is not
// context.DeadlineExceeded, which callers would mistake for their own deadline.
type timeoutError struct{ after time.Duration }

func (e *timeoutError) Error() string { return fmt.Sprintf("no answer within %v", e.after) }
func (e *timeoutError) Timeout() bool { return true }

func (e *timeoutError) Is(target error) bool { return target == backend.ErrUnavailable }

// isAnswer reports whether err is an answer from the node, so that the outcome of the request is
// known.
func isAnswer(err error) bool { return err == nil || backend.IsDefinite(err) || isQuarantined(err) }
