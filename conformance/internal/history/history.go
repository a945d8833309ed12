// Package history records the calls of a conformance case, judges them, and shows them.
//
// [History.Scan] compares the holds of a key. [History.Explain] checks that all answers are
// linearizable. [History.Timeline] and [History.Picture] show what led to a failure.
package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// History records the calls of a case's clients, and the answers. The start and the end of each
// call are numbered events, so they have an order even at equal times. The zero value is empty.
//
// Any goroutine may record. To judge or print a history, first copy it with [History.Of].
type History struct {
	mu         sync.Mutex
	calls      []*Call     // in the order in which they began
	eventTimes []time.Time // never decreasing

	settledCalls int // the last result of Settled
}

// Call is one call of a backend's method. If its verb is "fault", it is an action of the harness.
type Call struct {
	client     string
	verb       string
	asked, got backend.Lease
	err        error
	began      int
	ended      int  // zero: it has not returned
	cancelled  bool // it returned a context's error, and its context had ended or was about to
	endsHolds  bool // the fault may end the holds of its key early
}

// addEvent records an event and returns its number, counting from 1. h.mu is held.
func (h *History) addEvent() int {
	h.eventTimes = append(h.eventTimes, time.Now())
	return len(h.eventTimes)
}

func (h *History) timeOf(event int) time.Time { return h.eventTimes[event-1] }

// Begin records the start of a call.
func (h *History) Begin(client, verb string, asked backend.Lease) *Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := &Call{client: client, verb: verb, asked: asked, began: h.addEvent()}
	if asked.Start.IsZero() {
		c.asked.Start = h.timeOf(c.began)
	}
	h.calls = append(h.calls, c)
	return c
}

// End records the answer to a call that was made with ctx.
func (h *History) End(ctx context.Context, c *Call, got backend.Lease, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	deadline, limited := ctx.Deadline() // a server may enforce it a little before ctx does
	contextOver := ctx.Err() != nil || limited && time.Until(deadline) < time.Second
	c.cancelled = contextOver && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded))
	c.got = got
	c.err = err
	c.ended = h.addEvent()
	if got.Start.IsZero() {
		c.got.Start = c.asked.Start
	}
}

// Fault records an injected fault, or a call of an optional interface. With an empty key, the entry
// appears in the history of every key. owner is empty unless the entry concerns one lease.
func (h *History) Fault(what, key, owner string) {
	c := h.Begin(what, "fault", backend.Lease{Key: key, Owner: owner})
	h.End(context.Background(), c, backend.Lease{}, nil)
}

// EndHolds records an action that may end a valid hold early, such as a Transfer.
func (h *History) EndHolds(what, key, owner string) {
	c := h.Begin(what, "fault", backend.Lease{Key: key, Owner: owner})
	h.mu.Lock()
	defer h.mu.Unlock()
	c.endsHolds, c.ended = true, h.addEvent()
}

// Empty reports whether nothing was recorded.
func (h *History) Empty() bool { return len(h.calls) == 0 }

// Of returns a copy of the part of the history that is about one key.
func (h *History) Of(key string) *History {
	h.mu.Lock()
	defer h.mu.Unlock()
	part := &History{eventTimes: h.eventTimes}
	for _, c := range h.calls {
		if c.asked.Key == key || c.verb == "fault" && c.asked.Key == "" {
			copied := *c
			part.calls = append(part.calls, &copied)
		}
	}
	return part
}

// Settled returns how many calls precede the oldest call that is still in flight.
func (h *History) Settled() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	for h.settledCalls < len(h.calls) && h.calls[h.settledCalls].ended > 0 {
		h.settledCalls++
	}
	return h.settledCalls
}

// PendingVerb returns the verb of the latest call that has not returned, or "".
func (h *History) PendingVerb() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range slices.Backward(h.calls) {
		if c.ended == 0 {
			return c.verb
		}
	}
	return ""
}

// LockError returns the first error that would make Lock fail before any fault was injected, or
// nil. It ignores a call that outlasted its TTL, since a backend may refuse an expired grant.
func (h *History) LockError() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.calls {
		if c.verb == "fault" && c.asked.Key == "" {
			break
		}
		failed := c.isAcquireOrWait() && c.err != nil && c.isOutcomeUnknown()
		expected := errors.Is(c.err, backend.ErrUnavailable) || errors.Is(c.err, errors.ErrUnsupported)
		if failed && !expected && !c.cancelled && h.timeOf(c.ended).Before(c.asked.Until()) {
			return c.err
		}
	}
	return nil
}

// isAcquireOrWait reports whether the call may end in a grant.
func (c *Call) isAcquireOrWait() bool { return c.verb == "acquire" || c.verb == "wait" }

func (c *Call) granted() bool {
	return c.isAcquireOrWait() && c.ended > 0 && c.err == nil && c.got.TTL > 0
}

// isHint reports whether a Wait ended without a grant.
func (c *Call) isHint() bool {
	return c.verb == "wait" && c.err == nil && c.ended > 0 && c.got.TTL == 0
}

// isOutcomeUnknown reports whether the call is in flight, or failed without a definite answer.
func (c *Call) isOutcomeUnknown() bool {
	return c.ended == 0 || c.err != nil && !backend.IsDefinite(c.err)
}

func (c *Call) isInvalid() bool { return errors.As(c.err, new(*backend.InvalidError)) }

// requestText describes the request for a timeline or a picture.
func (c *Call) requestText() string {
	s := c.verb
	if c.isAcquireOrWait() || c.verb == "renew" {
		s += " for " + c.asked.TTL.String()
	}
	if c.isAcquireOrWait() && c.asked.Token > 0 {
		s += fmt.Sprintf(", from %d", c.asked.Token)
	}
	if c.verb == "release" && c.asked.Token == 0 {
		s += " without a token"
	}
	return s
}

// answerText describes the answer without revealing an owner.
func (c *Call) answerText() string {
	switch {
	case c.ended == 0:
		return "none"
	case c.err == nil && c.isAcquireOrWait() && c.got.TTL == 0:
		return "a hint"
	case c.err == nil && c.isAcquireOrWait() && c.got.Token > 0:
		return fmt.Sprintf("granted, token %d", c.got.Token)
	case c.err == nil && c.isAcquireOrWait():
		return "granted"
	case c.err == nil:
		return "nil"
	case errors.Is(c.err, backend.ErrHeld):
		return "held by another"
	case errors.Is(c.err, backend.ErrLost):
		return "lease lost"
	case c.isInvalid():
		return "invalid"
	case errors.Is(c.err, context.Canceled):
		return "unknown (cancelled)"
	case errors.Is(c.err, context.DeadlineExceeded):
		return "unknown (deadline)"
	}
	return "unknown"
}
