package mutex

import (
	"context"
	"math/bits"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// read gets a reader's hold. A reader passes the gate as a writer does, and then gets a place in a
// cohort (rwcohort.go), for itself and for the readers that wait right behind it.
func (s *Session) read(ctx context.Context, r request) (*Hold, error) {
	for {
		h, err := s.readOnce(ctx, r)
		if err != nil {
			return nil, err
		}
		if h.Err() == nil {
			if r.kind == currentHold {
				s.gates.putCurrentReader(h, h.cohort.limit(h))
			}
			return h, nil
		}
		_ = h.Unlock(ctx) // it has ended before its caller knew of it, so it is no loss
	}
}

func (s *Session) readOnce(ctx context.Context, r request) (*Hold, error) {
	// The enclosing reader keeps writers out anyway, and would deadlock with one that waits.
	for outer := range inherited(ctx) {
		if outer.cohort != nil && outer.k.s == s && outer.Key() == r.key {
			if h := outer.cohort.join(outer, r.opts); h != nil {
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
	older := c.s.gates.newestCohort(c.gate, c.opts.TTL)
	if older != nil && !older.shared && older.carrier.Err() == nil { // the backend would refuse a second lease
		if h, err := c.joinExclusive(older); h != nil || err != nil {
			return h, err
		}
	}
	carrier, err := c.lockCall.obtain()
	if err != nil {
		return nil, err
	}
	if c.shared {
		c.s.runs.granted(c.key, carrier.token, c.s.clock.Elapsed())
	}
	// An equal token shows that the key has had no writer since the older grant, and was not lost.
	if older != nil && older.shared && c.shared && carrier.token != 0 && carrier.token == older.carrier.token && c.opts.RenewEvery >= 0 {
		if h := older.admit(c.opts); h != nil {
			c.spare = carrier
			return h, nil
		}
	}
	return beginCohort(&c.lockCall, carrier), nil
}

// giveBackSpare waits for the release, so that the key is free when the last reader has unlocked.
func (c *readCall) giveBackSpare(h *Hold) {
	ctx, cancel := context.WithTimeout(c.ctx, unlockTimeout)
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
	began := firstDrain << (bits.Len64(uint64(age/firstDrain)) - 1)
	return max(began+began/8-age, 0)
}

// joinExclusive joins a cohort whose lease is not shared. It returns nil and nil if the caller has to
// ask the backend.
func (c *readCall) joinExclusive(older *cohort) (*Hold, error) {
	left := drainLeft(c.s.clock.Elapsed() - older.since)
	if left == 0 {
		return older.admit(c.opts), nil
	}
	c.setback(ErrHeld)
	if c.contended = true; c.try() {
		return nil, ErrHeld
	}
	ctx := c.s.gates.untilClosed(c.ctx, c.gate)
	defer ctx.Cancel(nil)
	timer := time.NewTimer(left)
	defer timer.Stop()
	select {
	case <-timer.C:
		return older.admit(c.opts), nil
	case <-older.gone:
		sleep.For(ctx, gapFor)
	case <-older.carrier.Lost():
	case <-ctx.Done():
	}
	return nil, c.cancelled()
}

// setback tells the readers that only try, and wait for this reader's attempt, that it has failed.
func (c *lockCall) setback(err error) {
	if c.opts.reader && c.cancelled() == nil && !isInvalid(err) {
		c.s.gates.failTries(c.gate, err)
	}
}

// outwaitReaders follows a grant that a writer can't use, since readers of its session have lost
// their lease and not unlocked. They may hang, so other processes get the key meanwhile.
func (c *lockCall) outwaitReaders(ctx context.Context) error {
	c.unused.releaseLater(c.ctx, idle)
	c.unused, c.want.Owner, c.overtook, c.contended = nil, "", false, true
	for {
		readers := c.s.gates.newestCohort(c.gate, anyTTL)
		if readers == nil {
			return nil
		}
		select {
		case <-readers.gone:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// unlockReader is RUnlock.
func (l *Leased) unlockReader(ctx context.Context) error {
	h := l.s.gates.takeCurrentReader(l.key)
	if h == nil {
		return withKey("unlock", l.key, ErrNotLocked)
	}
	defer h.retryInBackground(ctx)
	return h.Unlock(ctx)
}
