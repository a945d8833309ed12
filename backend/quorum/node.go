package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/lazy"
)

// node is one member of the quorum.
type node struct {
	q      *Backend
	index  int
	name   string
	b      backend.Backend
	clock  Clock  // nil: it tells nothing of its clock
	queuer Queuer // nil: it wakes all who wait

	health  health
	server  identity
	pending pendingReleases
}

func newNode(q *Backend, index int, b backend.Backend) *node {
	n := &node{q: q, index: index, name: fmt.Sprintf("node %d", index), b: b}
	if named, ok := backend.As[interface{ Name() string }](b); ok {
		n.name = named.Name()
	}
	n.health = health{name: n.name, interval: q.opts.NodeTimeout / 8, onNode: q.opts.OnNode}
	n.server.asked, _ = backend.As[Identifier](b)
	n.clock, _ = backend.As[Clock](b)
	n.queuer, _ = backend.As[Queuer](b)
	n.pending.node = n
	return n
}

// own is the lease as the node is asked for it. A node that can say who it is sees owners
// of its own: of two that lead to one server, however that came about, only one gets the
// key, so the server never has two votes.
func (n *node) own(l backend.Lease) backend.Lease { return n.ownAt(l, n.index) }

// ownAt is own of a quorum that lists the node at another index.
func (n *node) ownAt(l backend.Lease, index int) backend.Lease {
	if n.server.asked != nil {
		l.Owner += "/" + strconv.Itoa(index)
	}
	return l
}

// permit lets one call send its requests to a node. done has to follow.
type permit struct {
	*node
	op, key string
	anyway  bool // though the node is set aside
	probe   bool // as its probe
}

// admit decides whether the node is asked at all. One that is set aside is, if this is the
// probe, or if too few others are left.
func (n *node) admit(op, key string) (permit, error) {
	p := permit{node: n, op: op, key: key}
	now := time.Now()
	if n.health.mayAsk(now) {
		return p, nil
	}
	if !n.q.fewAnswer() {
		if !n.health.probe(now) {
			return p, p.aside()
		}
		p.probe = true
	}
	p.anyway = true
	return p, nil
}

// insist is a permit for what the node has to be told, or asked, in any case.
func (n *node) insist(op, key string) permit {
	return permit{node: n, op: op, key: key, anyway: true}
}

// done lets the next probe through, if this was one. It comes before the vote is cast: whoever
// acts on that may ask the node again.
func (p permit) done() {
	if p.probe {
		p.health.endProbe()
	}
}

// request runs one verb on the node, bounded by the node's time-out and by nothing else: a
// caller that goes away does not cut short what others must clean up.
func (p permit) request(ctx context.Context, verb func(ctx context.Context) error) error {
	begun := time.Now()
	if !p.anyway && p.health.isAside(begun) && !p.q.fewAnswer() { // by now: it may have waited for its turn
		return p.aside()
	}
	if !p.health.begin(begun, p.q.opts.MaxInFlight) {
		return p.wrap(errBusy)
	}
	bound := lazy.WithDeadline(context.WithoutCancel(ctx), time.Now().Add(p.q.opts.NodeTimeout))
	defer bound.Cancel(nil)
	err := verb(bound)
	if isAnswer(err) {
		p.health.answer(begun)
		p.pending.sendSoon()
		return p.wrap(err)
	}
	timedOut := bound.Err() != nil
	if timedOut {
		err = &silenceError{p.q.opts.NodeTimeout}
	}
	err = p.wrap(err)
	p.server.doubt()
	p.health.fail(err, timedOut)
	return err
}

func (p permit) aside() error {
	return &backend.Error{Op: p.op, Key: p.key, Node: p.name, Err: &asideError{p.health.lastError()}}
}

func (p permit) wrap(err error) error { return p.node.wrap(p.op, p.key, err) }

// wrap names the node in an error that does not, and says for how long it does not count.
func (n *node) wrap(op, key string, err error) error {
	if err == nil {
		return nil
	}
	named := backend.Error{Op: op, Key: key, Err: err}
	e, ok := errors.AsType[*backend.Error](err)
	if ok {
		named = *e
	}
	named.Node = cmp.Or(named.Node, n.name)
	switch u, uncounted := errors.AsType[*UncountedError](err); {
	case uncounted:
		named.For = u.Left
	case ok && e.Node != "":
		return err
	}
	return &named
}

var errBusy = fmt.Errorf("%w: too many calls under way", backend.ErrUnavailable)

// asideError answers for a node that was not asked.
type asideError struct{ last error }

func (e *asideError) Error() string {
	if e.last == nil {
		return "set aside: it does not answer"
	}
	return fmt.Sprintf("set aside: %v", e.last)
}

func (e *asideError) Unwrap() error { return e.last }

// Is says that a silent node is likely to come back; else that is up to the last error.
func (e *asideError) Is(target error) bool { return e.last == nil && target == backend.ErrUnavailable }

// silenceError is a time-out of ours: never to be taken for the caller's
// deadline, which is why it is not context.DeadlineExceeded.
type silenceError struct{ after time.Duration }

func (e *silenceError) Error() string { return fmt.Sprintf("no answer within %v", e.after) }
func (e *silenceError) Timeout() bool { return true }

func (e *silenceError) Is(target error) bool { return target == backend.ErrUnavailable }

// isAnswer says whether the outcome is known.
func isAnswer(err error) bool {
	return err == nil || errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost) || isInvalid(err) || isUncounted(err)
}

func isInvalid(err error) bool {
	_, ok := errors.AsType[*backend.InvalidError](err)
	return ok
}
