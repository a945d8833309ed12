package mutex

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Hold is one critical section: a lock that was got and is to be unlocked. Its
// methods may be called at the same time, and still after its end.
type Hold struct {
	s          *Session
	token      backend.Token
	link       context.Context // for the observer; nil without one
	since      time.Duration   // when the caller was told: this and all below by the session's clock
	maxHoldEnd time.Duration   // where MaxHold ends
	gate       *gate           // under Session.mu; nil when no Unlock of a Leased leads here any more

	mu         sync.Mutex
	state      state
	leaseState leaseState
	term       term // its key and owner never change
	cohort     cohort

	ended    time.Duration                               // when the hold ended
	err      *LostError                                  // why it was lost
	lostCh   chan struct{}                               // for Lost; made when somebody asks for it
	ctxs     map[context.Context]context.CancelCauseFunc // for Context, likewise
	reported bool                                        // the observer knows of the end

	// For one owner, the next call of the backend begins when the last returned.
	calling  bool
	returned chan struct{} // closed then; made by whoever waits for that
	resent   bool          // a Release got no answer, so what follows repeats it; guarded by calling

	describeAt time.Duration // when Describe is due; zero: it is not planned
	exporting  bool          // Export is under way, and nothing else is to be renewed
	described  bool          // the backend may know who has the lock

	renewAt       time.Duration      // when the next renewal is due; zero: none is planned
	cancelRenewal context.CancelFunc // ends the renewal under way
	draws         int16              // random times drawn so far; it may wrap
	renewFailures int16              // how many renewals failed in a row
	renewErr      error              // what the last one failed with
}

// state is what became of a hold.
type state uint8

const (
	held     state = iota
	unlocked       // by its holder. If the release finds the lock lost, the hold is lost after all
	lost
)

// leaseState is what becomes of the lease of a hold.
type leaseState uint8

const (
	owed         leaseState = iota // an Unlock or Close has to release it
	releasing                      // an Unlock is doing so
	unsure                         // an Unlock got no answer, and can be repeated
	inBackground                   // the session releases it until that is answered
	kept                           // MinHold keeps it for a while, or the gate for whoever passes next
	exported                       // another process has it, or will; the gate waits for the Unlock
	done                           // nothing is left to be released by this hold
)

// Key is what is locked.
func (h *Hold) Key() string { return h.term.lease.Key }

// Token orders the holds of a key: a later one has a larger token. Zero means
// that the backend does not fence, or that there is no hold: h may be nil, as from
// Leased.Current.
func (h *Hold) Token() backend.Token {
	if h == nil {
		return 0
	}
	return h.token
}

// Until is the end of the hold's validity: the holder may rely on it before,
// and not after. Renewals move it on, up to the end of Options.MaxHold. Once the
// hold has ended, it is when that was.
func (h *Hold) Until() time.Time {
	h.mu.Lock()
	defer h.unlockAndReport()
	clock := time.Now()
	now := h.s.clock.moment(clock)
	end := h.capToMaxHold(h.checkExpiry(now))
	if h.state != held {
		end = h.ended
	}
	return clock.Add(end - now.at)
}

// Err is nil while the hold lasts, and after an Unlock in time. Once the hold is
// lost, it is a *LostError, which is ErrLost.
func (h *Hold) Err() error {
	h.mu.Lock()
	defer h.unlockAndReport()
	h.checkExpiry(h.s.clock.now())
	return h.lostError()
}

// lostError returns why the hold was lost, or nil.
func (h *Hold) lostError() error {
	if h.err == nil {
		return nil
	}
	return h.err
}

// Lost returns a channel that is closed when the hold is lost, about a
// millisecond before Until. It is not closed by Unlock.
func (h *Hold) Lost() <-chan struct{} {
	h.mu.Lock()
	defer h.unlockAndReport()
	h.checkExpiry(h.s.clock.now())
	if h.lostCh == nil {
		h.lostCh = make(chan struct{})
		if h.state == lost {
			close(h.lostCh)
		}
	}
	return h.lostCh
}

// Context returns a copy of ctx that ends with the hold: if it is lost, with the
// *LostError as its cause, and with context.Canceled when it is unlocked. It
// carries the token, for fencing.FromContext, and the hold, for FromContext. Call
// cancel when it is not needed any more; the hold goes on.
func (h *Hold) Context(ctx context.Context) (hctx context.Context, cancel context.CancelFunc) {
	hctx, end := context.WithCancelCause(withHold(ctx, h))
	h.attach(hctx, end)
	return hctx, func() {
		h.detach(hctx)
		end(nil)
	}
}

// ownsContext reports whether ctx ends with h. A Lock that waits for h with such a context can
// never succeed.
func (h *Hold) ownsContext(ctx context.Context) bool {
	if h == nil || ctx.Done() == nil {
		return false
	}
	h.mu.Lock()
	defer h.unlockAndReport()
	for own := range h.ctxs {
		if own.Done() == ctx.Done() {
			return true
		}
	}
	return false
}

// cause is why the contexts end.
func (h *Hold) cause() error { return cmp.Or(h.lostError(), context.Canceled) }

// capToMaxHold returns when the hold ends if its lease is valid until then.
func (h *Hold) capToMaxHold(valid time.Duration) time.Duration { return min(valid, h.maxHoldEnd) }

// checkExpiry ends the hold if its time is over, and returns the end of its lease's validity. The
// timer does the same, but fires late after the machine was suspended.
func (h *Hold) checkExpiry(now moment) (valid time.Duration) {
	valid = h.term.validUntil(now)
	end := h.capToMaxHold(valid)
	if h.state != held || now.at < end-lossMargin {
		return valid
	}
	at := min(now.at, end) // it may be noticed late
	if end == h.maxHoldEnd {
		h.lose(at, MaxHold, nil)
	} else {
		h.lose(at, Expired, h.renewErr)
	}
	return valid
}

// lose ends the hold as lost, unless it has ended.
func (h *Hold) lose(now time.Duration, why Reason, cause error) {
	if h.state != held {
		return
	}
	if why == Taken {
		h.leaseState = done
	}
	h.setLost(why, cause)
	h.end(lost, now)
	h.cohort.timer.stop()
}

// setLost notes a loss, and tells those who listen to Lost.
func (h *Hold) setLost(why Reason, cause error) {
	h.state, h.err = lost, &LostError{Key: h.Key(), Reason: why, Err: cause}
	if h.lostCh != nil {
		close(h.lostCh)
	}
}

// end ends the hold and its contexts. Nothing new is sent for it but its release.
func (h *Hold) end(as state, now time.Duration) {
	h.state, h.ended, h.renewAt = as, now, 0
	h.s.leaps.holds.Add(-1)
	if h.cancelRenewal != nil {
		h.cancelRenewal()
	}
	for _, end := range h.ctxs {
		end(h.cause())
	}
	h.ctxs = nil
}

// unlockAndReport unlocks mu. If it is clear how the hold ended, it then tells the observer, which may
// take its time.
func (h *Hold) unlockAndReport() {
	clear := h.state == lost || h.state == unlocked && h.leaseState != releasing
	report := clear && !h.reported
	h.reported = h.reported || report
	h.mu.Unlock()
	if report {
		h.report()
	}
}

// report tells the observer of the end.
func (h *Hold) report() {
	if h.s.observer == nil {
		return
	}
	e := h.event(OpEnded)
	e.Held, e.Why = h.ended-h.since, Unlocked
	var err error
	if h.err != nil {
		e.Why, err = h.err.Reason, h.err
	}
	h.s.happened(h.baseContext(), e, err)
}

func (h *Hold) event(op Op) Event {
	return Event{Op: op, Key: h.Key(), Token: h.token, Link: h.link}
}

// baseContext is the parent of the contexts of background calls.
func (h *Hold) baseContext() context.Context {
	if h.link == nil {
		return context.Background()
	}
	return h.link
}
