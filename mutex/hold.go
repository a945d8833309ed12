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
	s     *Session
	token backend.Token
	link  context.Context // for the observer; nil without one
	since time.Duration   // when the caller was told: this and all below by the session's clock
	limit time.Duration   // where MaxHold ends
	gate  *gate           // under Session.mu; nil when no Unlock of a Leased leads here any more

	mu         sync.Mutex
	state      state
	leaseState leaseState
	term       term // its key and owner never change
	cohort     cohort
	timer      *time.Timer // calls tick

	ended    time.Duration                               // when the hold ended
	err      *LostError                                  // why it was lost
	told     chan struct{}                               // for Lost; made when somebody asks for it
	ctxs     map[context.Context]context.CancelCauseFunc // for Context, likewise
	reported bool                                        // the observer knows of the end

	// For one owner, the next call of the backend begins when the last returned.
	calling  bool
	returned chan struct{} // closed then; made by whoever waits for that
	resent   bool          // a Release got no answer, so what follows repeats it; guarded by calling

	describeAt time.Duration // when Describe is due; zero: it is not planned
	exporting  bool          // Export is under way, and nothing else is to be renewed
	described  bool          // the backend may know who has the lock

	renewAt time.Duration      // when the next renewal is due; zero: none is planned
	cancel  context.CancelFunc // ends the renewal under way
	draws   int16              // random times drawn so far; it may wrap
	misses  int16              // how many renewals failed in a row
	miss    error              // what the last one failed with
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
	defer h.unlockMu()
	clock := time.Now()
	now := h.s.meter.moment(clock)
	end := h.within(h.expire(now))
	if h.state != held {
		end = h.ended
	}
	return clock.Add(end - now.at)
}

// Err is nil while the hold lasts, and after an Unlock in time. Once the hold is
// lost, it is a *LostError, which is ErrLost.
func (h *Hold) Err() error {
	h.mu.Lock()
	defer h.unlockMu()
	h.expire(h.s.meter.now())
	return h.reason()
}

// reason is why it was lost, if it was.
func (h *Hold) reason() error {
	if h.err == nil {
		return nil
	}
	return h.err
}

// Lost returns a channel that is closed when the hold is lost, about a
// millisecond before Until. It is not closed by Unlock.
func (h *Hold) Lost() <-chan struct{} {
	h.mu.Lock()
	defer h.unlockMu()
	h.expire(h.s.meter.now())
	if h.told == nil {
		h.told = make(chan struct{})
		if h.state == lost {
			close(h.told)
		}
	}
	return h.told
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

// belongs says whether ctx ends no later than h, since it ends with one of its contexts: who
// waits with it for the end of h waits in vain.
func (h *Hold) belongs(ctx context.Context) bool {
	if h == nil || ctx.Done() == nil {
		return false
	}
	h.mu.Lock()
	defer h.unlockMu()
	for own := range h.ctxs {
		if own.Done() == ctx.Done() {
			return true
		}
	}
	return false
}

// cause is why the contexts end.
func (h *Hold) cause() error { return cmp.Or(h.reason(), context.Canceled) }

// within is the end of the hold, if nothing more is renewed and its lease is
// valid until then.
func (h *Hold) within(valid time.Duration) time.Duration { return min(valid, h.limit) }

// expire ends the hold if its time is over, and returns the end of its lease's
// validity as of now. The timer has the same done, but a machine that slept may
// be back before its timers.
func (h *Hold) expire(now moment) (valid time.Duration) {
	valid = h.term.until(now)
	end := h.within(valid)
	if h.state != held || now.at < end-lossMargin {
		return valid
	}
	at := min(now.at, end) // it may be noticed late
	if end == h.limit {
		h.lose(at, MaxHold, nil)
	} else {
		h.lose(at, Expired, h.miss)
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
}

// setLost notes a loss, and tells those who listen to Lost.
func (h *Hold) setLost(why Reason, cause error) {
	h.state, h.err = lost, &LostError{Key: h.Key(), Reason: why, Err: cause}
	if h.told != nil {
		close(h.told)
	}
}

// end ends the hold and its contexts. Nothing new is sent for it but its release.
func (h *Hold) end(as state, now time.Duration) {
	h.state, h.ended, h.renewAt = as, now, 0
	h.timer.Stop()
	h.s.leaps.holds.Add(-1)
	if h.cancel != nil {
		h.cancel()
	}
	for _, end := range h.ctxs {
		end(h.cause())
	}
	h.ctxs = nil
}

// unlockMu unlocks mu. If it is clear how the hold ended, it then tells the observer, which may
// take its time.
func (h *Hold) unlockMu() {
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
	if h.s.obs == nil {
		return
	}
	e := h.event(OpEnded)
	e.Held, e.Why = h.ended-h.since, Unlocked
	var err error
	if h.err != nil {
		e.Why, err = h.err.Reason, h.err
	}
	h.s.happened(h.base(), e, err)
}

func (h *Hold) event(op Op) Event {
	return Event{Op: op, Key: h.Key(), Token: h.token, Link: h.link}
}

// base is the context of what the hold does by itself.
func (h *Hold) base() context.Context {
	if h.link == nil {
		return context.Background()
	}
	return h.link
}
