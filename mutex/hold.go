package mutex

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Hold is one critical section: a lock that was acquired and has to be unlocked. Its methods may
// be called concurrently, and also after it has ended.
type Hold struct {
	k      *keeper
	token  backend.Token
	gate   *gate   // guarded by gateTable.mu; nil once Leased.Unlock can't refer to this hold any more
	cohort *cohort // nil unless it is a reader's

	// The rest is guarded by k.mu. Times are by the session's clock.
	since       time.Duration // when the caller got the hold
	maxHoldEnd  time.Duration
	minHoldEnd  time.Duration
	provisional bool // no caller has it yet, so MaxHold, MinHold and Linger do not apply

	over      bool
	ended     time.Duration
	err       *LostError
	lostCh    chan struct{} // made when somebody calls Lost
	unwatched bool          // no caller looks for a loss, so Options.Report is told
	listeners map[*listener]struct{}

	link     context.Context // for the observer; nil if that does not know the hold
	busy     int             // calls in progress after which the observer learns of the end
	reported bool            // the observer knows of the end
}

// listener is told why a hold has ended: by a *LostError, or by context.Canceled after Unlock. It
// is called with the keeper's mutex locked.
type listener struct{ ended func(why error) }

// Key returns the key that is locked.
func (h *Hold) Key() string { return h.k.key }

// Token orders the holds of a key: a later one has a larger token. Zero means that the backend
// does not fence, that the hold is a reader's, or that there is no hold: h may be nil, as from
// Leased.Current.
func (h *Hold) Token() backend.Token {
	if h == nil {
		return 0
	}
	return h.token
}

// Until returns the end of the hold's validity: the holder may rely on the lock before that time,
// and not after it. Renewals move it, up to the end of MaxHold. After the hold has ended, Until
// returns when it did.
func (h *Hold) Until() time.Time {
	k := h.k
	k.mu.Lock()
	defer k.unlockAndReport(h)
	wall := time.Now()
	now := k.s.clock.Moment(wall)
	if k.lasts(h, now) {
		return wall.Add(min(k.holdEnd(now), h.maxHoldEnd) - now.At)
	}
	return wall.Add(h.ended - now.At)
}

// Err returns nil while the hold lasts, and after an Unlock in time. Once the hold is lost, it
// returns a *LostError, which is ErrLost.
func (h *Hold) Err() error {
	h.k.mu.Lock()
	defer h.k.unlockAndReport(h)
	h.lasts()
	return h.lostError()
}

// Lost returns a channel that is closed when the hold is lost, about a millisecond before Until.
// Unlock does not close it.
func (h *Hold) Lost() <-chan struct{} {
	h.k.mu.Lock()
	defer h.k.unlockAndReport(h)
	h.lasts()
	if h.lostCh == nil {
		h.lostCh = make(chan struct{})
		if h.err != nil {
			close(h.lostCh)
		}
	}
	return h.lostCh
}

// Context returns a copy of ctx that ends with the hold: with the *LostError as its cause if the
// hold is lost, and with context.Canceled when it is unlocked. It carries the token, for
// fencing.FromContext, and the hold, for FromContext. Call cancel when the context is not needed
// any more; the hold goes on.
func (h *Hold) Context(ctx context.Context) (hctx context.Context, cancel context.CancelFunc) {
	return (&scope{hold: h, parts: []*Hold{h}}).context(ctx)
}

// Unlock ends the hold and releases the lock, or passes it to another goroutine of the session
// that waits for it (Options.HandOver).
//
// It returns nil when that is confirmed, and a *LostError if the hold was lost before. After any
// other error the outcome is unknown: the key is free at the end of its term at the latest, and
// Unlock can be called again to try once more. Otherwise a further Unlock returns the first result.
// With Options.AsyncUnlock it does not wait for the confirmation.
//
// If MinHold has not passed, the key stays locked. Unlock then extends the lease if its term is too
// short. If that fails, Unlock still returns nil: the session goes on trying, and tells
// Options.Report.
//
// Unlock works with a ctx that has ended. It waits for the answer until ctx has ended and one
// second has passed, but not past the end of validity. In any case renewals stop at once, and other
// goroutines of the session can have the lock when Unlock returns.
func (h *Hold) Unlock(ctx context.Context) error {
	if h.cohort != nil {
		return h.cohort.unlock(ctx, h)
	}
	return h.k.unlock(ctx, h, time.Now())
}

// Export gives the hold to another process, which takes it with Session.Import: from a web request
// to a worker, or from one step of a workflow to the next. Nobody else has the lock in between.
//
// It leaves the key locked for the time that the message may travel, and returns the time at which
// the credential expires. That is at least the TTL and at most backend.MaxPark. A backend that can't
// park (backend.Parker) allows only its largest term (backend.MaxTTLOf), so check until. The hold
// and its contexts have then ended here. Unlock still has to be called, for the next goroutine of
// the session; it returns nil and sends nothing.
//
// After an error the hold goes on as before. The request may have arrived, however, and then the key
// stays locked for the time of travel unless it is released: after Unlock, the session tries that until
// it is closed. The error is errors.ErrUnsupported if the backend can't transfer (backend.Transferrer),
// and for a reader.
func (h *Hold) Export(ctx context.Context, travel time.Duration) (c Credential, until time.Time, err error) {
	if h.cohort != nil {
		return "", until, withKey("export", h.Key(), errReaderExport)
	}
	if !h.k.s.stack.CanTransfer() {
		return "", until, withKey("export", h.Key(), errors.ErrUnsupported)
	}
	lease, until, err := h.k.export(ctx, h, travel.Truncate(time.Millisecond))
	if err != nil {
		return "", until, err
	}
	return newCredential(lease), until, nil
}

// Wanted reports whether somebody waits for the lock, in this process or another. It is for long
// jobs that can pause, such as an upload. They ask between two parts, and if the lock is wanted they
// unlock and lock again, which puts them behind the waiters.
//
// It takes one request, unless a goroutine of this session waits. The answer is a hint, since a
// waiter may give up. The error is errors.ErrUnsupported if the backend does not know who waits,
// and ErrLost or ErrNotLocked if the hold has ended.
func (h *Hold) Wanted(ctx context.Context) (bool, error) {
	s := h.k.s
	h.k.mu.Lock()
	err := h.check("inspect")
	h.k.unlockAndReport(h)
	if err != nil || s.gates.state(h.Key()).waiters > 0 {
		return err == nil, err
	}
	seen, err := s.Inspect(ctx, h.Key())
	if err == nil && seen.Waiting < 0 {
		err = &backend.Error{Op: "inspect", Key: h.Key(), Err: errors.ErrUnsupported}
	}
	return err == nil && seen.Waiting > 0, err
}

// retryInBackground has the session repeat a release that got no answer, since the caller will not.
func (h *Hold) retryInBackground(ctx context.Context) { h.k.releaseLater(ctx, unconfirmed) }

// reportLoss has Options.Report told once if the hold is lost, or has been.
func (h *Hold) reportLoss() {
	k := h.k
	k.mu.Lock()
	defer k.unlockAndReport(h)
	if !h.unwatched && h.err != nil {
		k.reports = append(k.reports, h.err)
	}
	h.unwatched = true
}

// announce tells the observer that the hold has begun. ctx is that of the OpLock.
func (h *Hold) announce(ctx context.Context) {
	k := h.k
	if k.s.observer == nil {
		return
	}
	k.mu.Lock()
	h.link = context.WithoutCancel(ctx)
	h.busy++
	defer func() {
		h.busy--
		k.unlockAndReport(h)
	}()
	e := h.event(OpAcquired)
	k.withoutLock(func() { k.s.happened(ctx, e, nil) })
}

// listen has l told when the hold ends, or at once if it has ended.
func (h *Hold) listen(l *listener) {
	h.k.mu.Lock()
	defer h.k.unlockAndReport(h)
	if !h.lasts() {
		l.ended(cmp.Or(h.lostError(), context.Canceled))
		return
	}
	if h.listeners == nil {
		h.listeners = make(map[*listener]struct{})
	}
	h.listeners[l] = struct{}{}
}

func (h *Hold) stopListening(l *listener) {
	h.k.mu.Lock()
	defer h.k.mu.Unlock()
	delete(h.listeners, l)
}

// The methods below expect k.mu locked.

func (h *Hold) lasts() bool { return h.k.lasts(h, h.k.s.clock.Now()) }

// check returns an error if the hold has ended.
func (h *Hold) check(op string) error {
	if h.lasts() {
		return nil
	}
	return cmp.Or(h.lostError(), withKey(op, h.Key(), ErrNotLocked))
}

func (h *Hold) lostError() error {
	if h.err == nil {
		return nil
	}
	return h.err
}

// setLimits gives the hold to its caller now. MaxHold counts from start.
func (h *Hold) setLimits(now, start time.Duration, opts *settings) {
	h.provisional, h.since = false, now
	h.minHoldEnd, h.maxHoldEnd = now+opts.MinHold, start+opts.MaxHold
}

// setLost notes the first loss. A hold that was unlocked can still turn out to have been lost.
func (h *Hold) setLost(why Reason, cause error) {
	if h.err != nil {
		return
	}
	h.err = &LostError{Key: h.Key(), Reason: why, Err: cause}
	if h.lostCh != nil {
		close(h.lostCh)
	}
	if h.unwatched {
		h.k.reports = append(h.k.reports, h.err)
	}
}

// end ends the hold and its contexts.
func (h *Hold) end(at time.Duration) {
	h.over, h.ended = true, at
	h.k.s.leaps.count(-1)
	for l := range h.listeners {
		l.ended(cmp.Or(h.lostError(), context.Canceled))
	}
	h.listeners = nil
}

func (h *Hold) event(op Op) Event {
	if h.k.opts.reader {
		return Event{Op: op, Key: h.Key(), Link: h.link, Reader: true}
	}
	return Event{Op: op, Key: h.Key(), Token: h.token, Link: h.link}
}

func (h *Hold) endEvent() (Event, error) {
	e := h.event(OpEnded)
	e.Held, e.Why = max(h.ended-h.since, 0), Unlocked
	if h.err != nil {
		e.Why = h.err.Reason
	}
	return e, h.lostError()
}

// background returns the parent context of calls that nobody waits for.
func (h *Hold) background() context.Context { return cmp.Or(h.link, context.Background()) }
