package lease

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/hooks"
	"github.com/distmutex/distmutex/internal/spanbudget"
)

// Op is the kind of an Event, and the name of a call in errors. Programs see it as a mutex.Op.
type Op string

const (
	opAcquired Op = "acquired" // the moment at which a hold begins
	opEnded    Op = "ended"    // the moment at which a hold's end is noticed
	opRenew    Op = "renew"    // one attempt to renew or to park
	opUnlock   Op = "unlock"   // a release for which Unlock or Close waits

	opLongHold Op = hooks.OpLongHold
)

// Event is one thing that happens to a hold, for Config.Observe.
type Event struct {
	Op     Op
	Key    string
	Token  backend.Token // zero for a reader
	Reader bool
	Link   context.Context // a context with the values that Hold.Announce was given

	LeaseToken backend.Token // opAcquired: the token that the store has; zero for a reader

	Held time.Duration // opEnded: how long the hold has lasted
	Why  Reason        // opEnded: why the hold was lost, or empty

	// Left is the validity that remains, and Term is the validity of the whole term. Both are set
	// only in renewal events, and only if a hold relies on the renewal.
	Left, Term time.Duration

	AfterFailure bool // opRenew: the lease's previous renewal has failed
}

// Announce tells the observer, if there is one, that the hold has begun. The observer sees a hold's
// calls and its end only if the hold was announced.
func (h *Hold) Announce(ctx context.Context) {
	m := h.manager
	if m.pool.cfg.Observe == nil {
		return
	}
	m.mu.Lock()
	h.linkCtx = newLinkContext(ctx)
	h.activeCalls++ // delay the opEnded event until the observer has got opAcquired
	defer func() {
		h.activeCalls--
		m.unlockAndReport(h)
	}()
	e := h.event(opAcquired)
	m.withoutLock(func() { m.pool.observeMoment(ctx, e, nil) })
}

// newLinkContext returns the context that links a hold's later events to its Lock. It has the
// values of ctx, but not its cancellation or its limit on tracing spans, since later work is not
// part of that Lock.
func newLinkContext(ctx context.Context) context.Context {
	return spanbudget.With(context.WithoutCancel(ctx), nil)
}

func (h *Hold) event(op Op) Event {
	m := h.manager
	e := Event{Op: op, Key: m.key, Link: h.linkCtx, Reader: m.policy.Reader}
	if !e.Reader {
		e.Token = h.token
	}
	e.AfterFailure = op == opRenew && m.lastRenewalFailed
	switch {
	case op == opAcquired && !e.Reader:
		e.LeaseToken = m.term.Lease.Token
	case op == opRenew && m.state == stateHeld:
		e.Left = m.term.validFor(m.now())
		e.Term = validityOf(m.term.Lease.TTL)
	case op == opEnded:
		e.Held = max(h.endedAt-h.since, 0)
		if h.loss != nil {
			e.Why = h.loss.why
		}
	}
	return e
}

// observeMoment tells the observer of an event that takes no time.
func (p *Pool) observeMoment(ctx context.Context, e Event, err error) {
	_, end := p.cfg.Observe(ctx, e)
	end(err)
}

// report queues an error, which unlockAndReport passes to Config.Report.
func (m *Manager) report(err error) { m.reports = append(m.reports, err) }

// unlockAndReport unlocks mu, and then passes the queued errors to Config.Report. It also tells the
// observer if h or any reader's hold has ended. h may be nil. Since mu is unlocked, Report and the
// observer may be slow, and may call the manager.
func (m *Manager) unlockAndReport(h *Hold) {
	reports := m.reports
	m.reports = nil
	lostReaders := m.lostReaders
	m.lostReaders = nil
	for _, long := range m.longHolds {
		if long.linkCtx != nil {
			defer m.pool.observeMoment(long.linkCtx, long.event(opLongHold), nil)
		}
	}
	m.longHolds = nil
	announced := h != nil && h.linkCtx != nil
	if announced && h.over && h.activeCalls == 0 && !h.endObserved {
		h.endObserved = true
		// Use defer, so that the arguments are read now, under mu, and the observer is called last,
		// even if Report panics.
		defer m.pool.observeMoment(h.linkCtx, h.event(opEnded), h.lossError())
	}
	m.mu.Unlock()

	for _, reader := range lostReaders {
		m.mu.Lock()
		m.unlockAndReport(reader)
	}
	for _, err := range reports {
		m.pool.cfg.Report(m.key, err)
	}
}
