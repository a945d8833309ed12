package lease

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// awaitCallEnd waits until no call is in progress, so that a release never overtakes a renewal. It
// fails only if ctx ends first.
func (m *Manager) awaitCallEnd(ctx context.Context) error {
	for m.calling {
		if err := m.awaitCurrentCall(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitCurrentCall waits for the call that is in progress. Another call may have begun when it
// returns. It fails only if ctx ends first.
func (m *Manager) awaitCurrentCall(ctx context.Context) error {
	if m.callReturned == nil {
		m.callReturned = make(chan struct{})
	}
	returned := m.callReturned
	m.withoutLock(func() {
		select {
		case <-returned:
		case <-ctx.Done():
		}
	})
	if m.calling {
		return ctx.Err()
	}
	return nil
}

// call runs send as the lease's only backend call in flight, with mu unlocked. The context that
// send gets is bound; ctx affects only the returned error. h may be nil. If the observer knows of
// h, the observer gets an event for the call.
func (m *Manager) call(ctx, bound context.Context, op Op, h *Hold, send func(context.Context) error) (err error) {
	var e Event
	observed := h != nil && h.linkCtx != nil
	if observed {
		e = h.event(op)
	}
	hasHold := m.hold != nil
	if m.resumeClose != nil {
		m.resumeClose()
	}

	m.beginCall()
	defer m.endCall()

	sendCtx := bound
	if observed {
		var end func(error)
		sendCtx, end = m.pool.cfg.Observe(bound, e)
		err = fail.ErrUnknown // the outcome if the backend panics
		defer func() { end(err) }()
	}
	outcome := fail.ErrUnknown // in case the backend panics
	// A lease without a hold may never have reached a server, and a backend may then release it
	// without asking one.
	if hasHold {
		m.pool.Silence.Begin(&m.lastRequest)
		defer func() { m.pool.Silence.End(&m.lastRequest, m.key, outcome) }()
	}
	err = send(sendCtx)
	outcome = err
	if !isAnswered(err) && sleep.IsOver(bound) {
		return fail.Unanswered(ctx, string(op), m.key, err)
	}
	return fail.WithKey(string(op), m.key, errmask.Context(err))
}

// markSilence makes the error of a call that began at begun match backend.ErrUnavailable, if the
// call has failed because the store is silent.
func (m *Manager) markSilence(err error, begun time.Time) error {
	if err == nil {
		return nil
	}
	return m.pool.Silence.Classify(err, &m.lastRequest, time.Since(begun))
}

// beginCall notes that a call is in progress, and unlocks mu.
func (m *Manager) beginCall() {
	m.calling = true
	m.mu.Unlock()
}

// endCall locks mu again, and wakes the goroutines in awaitCallEnd.
func (m *Manager) endCall() {
	m.mu.Lock()
	m.calling = false
	if m.callReturned != nil {
		close(m.callReturned)
		m.callReturned = nil
	}
}

// withResends calls attempt, and repeats it up to twice if the backend gave no answer. It is for
// requests whose result a caller is waiting for.
func (m *Manager) withResends(ctx context.Context, attempt func() error) error {
	owner := m.term.Lease.Owner
	for n := 1; ; n++ {
		sent := time.Now()
		err := attempt()
		if err == nil || !m.pool.cfg.Resend {
			return err
		}
		var again bool
		m.withoutLock(func() { again = fail.PauseBeforeResend(ctx, err, n, owner, time.Since(sent)) })
		if !again {
			return err
		}
	}
}

// isAnswered reports whether the outcome of a call for a granted lease is known.
func isAnswered(err error) bool { return err == nil || errors.Is(err, backend.ErrLost) }
