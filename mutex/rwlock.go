package mutex

import (
	"context"
	"errors"
	"math/bits"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// read gets a reader's hold. A reader passes the gate as a writer does, and then gets a place in a
// cohort (rwgate.go), for itself and for the readers that wait right behind it.
func (s *Session) read(ctx context.Context, r request) (*Hold, error) {
	for {
		h, err := s.readOnce(ctx, r)
		if err != nil {
			return nil, err
		}
		if status := h.section.Status(); !status.Over {
			if r.kind == currentHold {
				s.gates.putCurrentReader(h, status.Limit)
			}
			return h, nil
		}
		_ = h.Unlock(ctx) // it has ended before its caller knew of it, so it is no loss
	}
}

// readOnce gets a reader's hold, which may have ended already.
func (s *Session) readOnce(ctx context.Context, r request) (*Hold, error) {
	// The enclosing reader keeps writers out anyway, and would deadlock with one that waits.
	for outer := range ancestors(ctx) {
		if outer.reader && outer.s == s && outer.Key() == r.key {
			h, nested := newReader(s, r.opts)
			if outer.section.Nest(nested) {
				return h, nil
			}
		}
	}
	r.kind = provisionalHold // of the hold on the lease, which no caller gets
	c := readCall{lockCall: lockCall{request: r, s: s, ctx: ctx}}
	h, err := c.run(r.key, c.obtain)
	if c.spare != nil {
		c.giveBackSpare(h)
	}
	return h, err
}

// readCall is the lockCall of a reader.
type readCall struct {
	lockCall
	spare *Hold // a grant that only served to show that no writer waits
}

// obtain returns the caller's hold, and gives the readers behind it theirs.
func (c *readCall) obtain() (*Hold, error) {
	if err := c.passTurnstile(); err != nil {
		return nil, err
	}
	older := c.s.gates.newestCohort(c.passage.gate, c.opts.TTL)
	if older != nil && !older.shared && older.carrier.Err() == nil { // the backend would refuse a second lease
		if h, err := c.joinExclusive(older); h != nil || err != nil {
			return h, err
		}
	}

	// Readers ask the backend even if the session has a shared lease, so that a waiting writer stops them.
	carrier, err := c.lockCall.obtain()
	if err != nil {
		return nil, err
	}
	shared := c.call.Findings().Shared
	if shared {
		c.s.runs.granted(c.key, carrier.Token(), c.s.clock.Elapsed())
	}

	// If the readers can move under the older lease, the process takes only one entry in the store. A lease
	// that is never renewed would give them less time than their own.
	renewed := c.opts.RenewEvery >= 0
	if shared && renewed && older != nil && older.confirmedBy(carrier.Token()) {
		if h := older.admit(c.opts); h != nil {
			c.spare = carrier
			return h, nil
		}
	}
	return c.beginCohort(carrier, shared), nil
}

// beginCohort makes a cohort of the caller, whose hold it returns, and the readers behind it.
func (c *readCall) beginCohort(carrier *Hold, shared bool) *Hold {
	readers := &cohort{carrier: carrier, gate: c.passage.gate, ttl: c.opts.TTL, shared: shared, gone: make(chan struct{})}
	c.s.gates.addCohort(readers)
	h, first := newReader(c.s, c.opts)
	readers.members.Begin(c.ctx, &carrier.section, readers, first)
	return h
}

// holdBack notes that the caller has to make way for writers. It returns ErrHeld if the caller only tries.
func (c *readCall) holdBack() error {
	c.setback(ErrHeld)
	c.heldBack = true
	if c.try() {
		return ErrHeld
	}
	return nil
}

// passTurnstile waits while a writer has the turnstile, if it is time to look.
func (c *readCall) passTurnstile() error {
	if !c.s.runs.due(c.key, c.s.clock.Elapsed()) {
		return nil
	}
	ctx := c.backendContext()
	defer ctx.Cancel(nil)
	for c.turnstileIsShut(ctx) {
		if err := c.holdBack(); err != nil {
			return err
		}
		if err := c.call.Pause(ctx); err != nil {
			return err
		}
	}
	if err := c.cancelled(); err != nil {
		return err // it has seen nothing
	}
	c.s.runs.looked(c.key, c.s.clock.Elapsed())
	return nil
}

// turnstileIsShut inspects the turnstile, or reads under it if a layer hides Inspect.
func (c *readCall) turnstileIsShut(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, fail.SlowCall)
	defer cancel()
	look := lockCall{request: atTurnstile(&c.request), s: c.s, ctx: ctx}
	if seen, err := c.s.stack.Inspect(ctx, look.key); !errors.Is(err, errors.ErrUnsupported) {
		return err == nil && seen.Held && seen.Readers == 0
	}
	h, err := look.run(look.key, look.obtain)
	if err == nil {
		_ = h.Unlock(ctx)
	}
	return errors.Is(err, ErrHeld)
}

// giveBackSpare waits for the release, so that the key is free when the last reader has unlocked.
func (c *readCall) giveBackSpare(h *Hold) {
	ctx, cancel := context.WithTimeout(c.ctx, lease.UnlockTimeout)
	defer cancel()
	returned := false
	defer func() {
		if !returned { // the backend has panicked, so the caller never gets h
			_ = h.Unlock(ctx)
		}
	}()
	_ = c.spare.Unlock(ctx)
	returned = true
}

const (
	// firstDrain is the age at which an exclusive lease first stops admitting readers.
	firstDrain = time.Second

	// gapFor is the time for which a session leaves the key alone after such a lease has drained. Other
	// processes may only poll, by default at most 250 ms apart.
	gapFor = 100 * time.Millisecond
)

// drainLeft returns how much longer an exclusive lease of this age admits no readers, or zero. Nobody
// can see whether another process waits for it. So it drains whenever its age has doubled, for an
// eighth of that age: long enough for any readers in the end, but a reader that stays does not shut
// out the others for good.
func drainLeft(age time.Duration) time.Duration {
	if age < firstDrain {
		return 0
	}
	doublings := bits.Len64(uint64(age/firstDrain)) - 1
	began := firstDrain << doublings // the age at which the latest drain began
	ends := began + began/8
	return max(ends-age, 0)
}

// joinExclusive joins a cohort whose lease is not shared. It returns nil and nil if the caller has to
// ask the backend.
func (c *readCall) joinExclusive(older *cohort) (*Hold, error) {
	age := c.s.clock.Elapsed() - older.carrier.section.Status().Since
	left := drainLeft(age)
	if left == 0 {
		return older.admit(c.opts), nil
	}
	if err := c.holdBack(); err != nil {
		return nil, err
	}
	ctx := c.backendContext()
	defer ctx.Cancel(nil)
	timer := time.NewTimer(left)
	defer timer.Stop()
	select {
	case <-timer.C: // a reader has outlasted the drain
		return older.admit(c.opts), nil
	case <-older.gone: // the lease has drained, so other processes get their chance
		sleep.For(ctx, gapFor)
	case <-older.carrier.Lost():
	case <-ctx.Done():
	}
	return nil, c.cancelled()
}

// unlockReader is RUnlock.
func (l *Leased) unlockReader(ctx context.Context) error {
	h := l.s.gates.takeCurrentReader(l.key)
	if h == nil {
		return fail.WithKey("unlock", l.key, ErrNotLocked)
	}
	defer h.retryInBackground(ctx)
	return h.Unlock(ctx)
}
