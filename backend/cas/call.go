package cas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// call is one call of a verb. It reads a record, changes it, and writes it if nobody else has.
//
// A Swap that got no answer may arrive at any later time, but it succeeds only while the record
// has the version that was read. So any later write cancels it, and no tombstones are needed.
type call struct {
	*Backend
	op, key string
	urgency urgency
	sent    bool // a Swap may have taken effect
}

// urgency decides how long a call pauses after a conflict. Waiters write the same record as the
// holder, which loses its lock unless its writes succeed.
type urgency int

const (
	ordinary urgency = iota // pauses after many conflicts
	urgent                  // keeps or frees a held lock, and never pauses
	yielding                // joins or leaves the queue, and pauses after every conflict
)

// backOff returns the pause after a conflict, from the number of earlier conflicts and the time
// that the attempt took.
func (u urgency) backOff(conflicts int, took time.Duration) time.Duration {
	took = max(took, 100*time.Microsecond)
	switch {
	case u == yielding:
		return rand.N(min(took<<min(2*conflicts+1, 7), maxPause))
	case u == ordinary && conflicts >= 8:
		return rand.N(min(took<<4, maxPause/4))
	}
	return 0
}

func (b *Backend) call(op, key string) *call { return &call{Backend: b, op: op, key: key} }

// update lets decide change the state of the key, writes the result, and returns decide's answer.
// It starts again after a conflict. The conflict may be with a copy of its own Swap, so decide has
// to give the same answer for a state that it has already changed.
func (c *call) update(ctx context.Context, decide func(*state) error) error {
	if err := c.ensureTrusted(ctx); err != nil {
		return c.fail(ctx, err)
	}
	for conflicts := 0; ; conflicts++ {
		s, err := c.read(ctx)
		if err != nil {
			return c.fail(ctx, err)
		}
		answer := decide(s)
		if _, invalid := errors.AsType[*backend.InvalidError](answer); invalid || !s.dirty {
			return c.fail(ctx, answer)
		}
		if err := c.write(ctx, s); !errors.Is(err, ErrConflict) {
			return c.fail(ctx, cmp.Or(err, answer))
		}
		if pause := c.urgency.backOff(conflicts, time.Since(s.asked)); pause > 0 {
			sleep.For(ctx, pause)
		}
	}
}

func (c *call) read(ctx context.Context) (*state, error) {
	asked := time.Now()
	var e Entry
	err := c.request(ctx, func(ctx context.Context) (err error) {
		e, err = c.store.Get(ctx, c.key)
		return err
	})
	if err != nil {
		return nil, err
	}
	s, err := c.stateOf(c.key, e)
	if err != nil {
		return nil, err
	}
	s.asked = asked
	return s, nil
}

var errClock = errors.New("the store returned a clock whose Earliest is missing or after its Latest")

// stateOf interprets what the store has just returned.
func (b *Backend) stateOf(key string, e Entry) (_ *state, err error) {
	if e.Earliest.IsZero() != e.Latest.IsZero() || e.Earliest.After(e.Latest) {
		return nil, errClock
	}
	s := &state{version: e.Version, earliest: e.Earliest, latest: e.Latest}
	// The local clock only refines a coarse one, so that tokens rise if a record is lost within
	// one of its ticks.
	now := time.Now().UnixMicro()
	if !e.Earliest.IsZero() {
		now = min(max(now, e.Earliest.UnixMicro()), e.Latest.UnixMicro())
		s.clock = tokenAt(now)
	}
	if e.Version == "" || e.Foreign != nil && len(e.Data) == 0 {
		s.Token = tokenAt(now)
	} else if s.record, err = parse(e.Data); err != nil {
		b.seen.forget(key) // or a Release without a read could overwrite it
		return nil, err
	}
	if e.Foreign != nil {
		s.adopt(*e.Foreign)
	}
	s.left, s.outdated = b.seen.observe(key, &s.record, e.Earliest), b.late.outdated(s)
	return s, nil
}

// tokenAt turns µs since 1970 into a token. A clock that is centuries off must not use all up.
func tokenAt(micros int64) backend.Token {
	return min(max(backend.Token(micros), 1), backend.MaxToken-backend.MaxToken/8)
}

// write stores s if the record is unchanged.
func (c *call) write(ctx context.Context, s *state) error {
	data, err := s.encode()
	if err != nil {
		return err
	}
	var next string
	err = c.request(ctx, func(ctx context.Context) (err error) {
		c.sent = true
		next, err = c.store.Swap(ctx, c.key, s.version, data)
		if err != nil && !errors.Is(err, ErrConflict) {
			c.seen.noAnswer(c.key)
		}
		if c.late.note(s, err == nil || errors.Is(err, ErrConflict)) && err == nil {
			return ErrConflict // as with a copy of its own, so the caller reads again
		}
		return err
	})
	if err != nil {
		return err
	}
	if c.key != controlKey {
		c.startSweep()
	}
	s.version, s.dirty = next, false
	c.seen.wrote(c.key, s)
	return nil
}

// request calls the store within Options.Timeout.
func (b *Backend) request(ctx context.Context, do func(context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, b.opts.Timeout)
	defer cancel()
	err := do(limited)
	if err != nil && !errors.Is(err, ErrConflict) && limited.Err() != nil && ctx.Err() == nil {
		// backend.WrapError hides the deadline in err, which is not the caller's.
		return backend.Unavailable(fmt.Errorf("no answer within %v: %w", b.opts.Timeout, err))
	}
	return err
}

// fail returns err as the error of the verb, or nil.
func (c *call) fail(ctx context.Context, err error) error {
	err = backend.WrapError(ctx, c.op, c.key, c.opts.Name, err)
	if e, ok := err.(*backend.Error); ok && !backend.IsDefinite(err) {
		e.Unsent = !c.sent
	}
	return err
}
