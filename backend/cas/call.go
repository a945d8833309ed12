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
	urgent  bool  // it keeps, passes on or frees a held lock, and never pauses after contention
	sent    bool  // a Swap may have taken effect
	looked  bool  // it has read the line without a mark
	line    *call // see lineCall

	joiner     *joiner // nil unless a reader asks for the key
	groupRaces races

	refused  string // the version of the last Swap that ended in a conflict
	refusals int    // the number of such Swaps with that version
	copies   copies // of all Swaps that ended in a conflict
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
		s, err := c.readAtGate(ctx)
		if err != nil {
			return c.fail(ctx, err)
		}
		answer := decide(s)
		if _, invalid := errors.AsType[*backend.InvalidError](answer); invalid || !s.dirty {
			return c.fail(ctx, answer)
		}
		if err := c.swap(ctx, s); !errors.Is(err, ErrConflict) {
			return c.fail(ctx, cmp.Or(err, answer))
		}
		if !c.urgent && conflicts >= 8 {
			sleep.For(ctx, backOff(s.took, 5))
		}
	}
}

// backOff returns a random pause of up to 2^n round trips, and at most half a second.
func backOff(roundTrip time.Duration, n int) time.Duration {
	return rand.N(min(max(roundTrip, 100*time.Microsecond)<<min(n, 13), maxPause/2))
}

// maxRefusals limits the Swaps of one call with one version.
const maxRefusals = 7

var errStuck = backend.Unavailable(errors.New("the store keeps refusing a write with the version that it returns for the record"))

// swap is write for a caller that reads again after a conflict. A conflict that leaves the version
// unchanged is no contention. It may pass, as when another write is under way, so it is repeated
// a few times, with pauses.
func (c *call) swap(ctx context.Context, s *state) error {
	err := c.write(ctx, s)
	if !errors.Is(err, ErrConflict) {
		c.refusals, c.groupRaces = 0, races{}
		return err
	}
	if s.ofGroup {
		c.loseToGroup(ctx)
	}
	if s.version != c.refused {
		c.refused, c.refusals = s.version, 0
	}
	if c.refusals++; c.refusals >= maxRefusals {
		return errStuck
	}
	if c.refusals > 1 {
		sleep.For(ctx, 5*time.Millisecond<<c.refusals)
	}
	return err
}

// read returns the state of the key. It is dirty if only a write can cancel an earlier Swap.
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
	s.asked, s.took = asked, time.Since(asked)
	if term, ok := c.seen.unanswered(c.key, s); ok {
		s.keep(term)
		s.dirty = true
	}
	return s, nil
}

var errClock = errors.New("the store returned a clock whose Earliest is missing or after its Latest")

// stateOf interprets what the store has just returned.
func (b *Backend) stateOf(key string, e Entry) (_ *state, err error) {
	if e.Earliest.IsZero() != e.Latest.IsZero() || e.Earliest.After(e.Latest) {
		return nil, errClock
	}
	s := &state{version: e.Version, data: e.Data, earliest: e.Earliest, latest: e.Latest}
	// The local clock only refines a coarse one, so that tokens rise if a record is lost within
	// one of its ticks.
	now := time.Now().UnixMicro()
	if !e.Earliest.IsZero() {
		now = min(max(now, e.Earliest.UnixMicro()), e.Latest.UnixMicro())
		s.clock = tokenAt(now)
	}
	s.now = time.UnixMicro(now)
	if e.Version == "" || e.Foreign != nil && len(e.Data) == 0 {
		s.Token = tokenAt(now)
	} else if s.record, err = parse(e.Data); err != nil {
		b.seen.forget(key) // or a Release without a read could overwrite it
		return nil, err
	}
	s.unpack()
	if e.Foreign != nil {
		s.adopt(*e.Foreign)
	}
	b.seen.observe(key, s)
	s.outdated, s.ofGroup = b.late.outdated(s), s.shared()
	return s, nil
}

// tokenAt turns µs since 1970 into a token. A clock that is centuries off must not use all up.
func tokenAt(micros int64) backend.Token {
	return min(max(backend.Token(micros), 1), backend.MaxToken-backend.MaxToken/8)
}

// write stores s if the record is unchanged.
func (c *call) write(ctx context.Context, s *state) error {
	data, err := s.packed(c.key).encode()
	if err != nil {
		return err
	}
	var next string
	err = c.request(ctx, func(ctx context.Context) (err error) {
		c.sent = true
		if s.guessed {
			next, data, err = c.swapGuessed(ctx, s, data)
		} else {
			next, err = c.store.Swap(ctx, c.key, s.version, data)
		}
		c.copies = max(c.copies, copiesOf(err))
		if err != nil && !errors.Is(err, ErrConflict) && s.claims {
			c.seen.noAnswer(c.key, s)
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
	s.version, s.data, s.dirty, s.claims, s.guessed = next, data, false, false, false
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
