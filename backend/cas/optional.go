package cas

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// optional has a breaker for each kind of request for lines and gates. A store may refuse these
// records for good, by rights or a quota, and then must not be asked for them in every call.
type optional struct{ reads, creates, updates breaker }

var errResting = errors.New("requests of this kind have failed of late")

// readOptional reads a line or a gate, unless such reads keep failing.
func (c *call) readOptional(ctx context.Context) (s *state, err error) {
	err = c.optional.reads.do(ctx, func() error {
		s, err = c.read(ctx)
		return c.fail(ctx, err)
	})
	return s, err
}

// writeOptional writes a line or a gate, unless such writes keep failing. A quota refuses only new
// records, so those count apart.
func (c *call) writeOptional(ctx context.Context, s *state) error {
	kind := &c.optional.updates
	if s.version == "" {
		kind = &c.optional.creates
	}
	return kind.do(ctx, func() error { return c.fail(ctx, c.swap(ctx, s)) })
}

const maxRest = time.Minute

// breaker suspends requests that fail. A single failure costs nothing, since a rest ends the places
// of all keys. After that, errors of an outage double the rest from a second to maxRest, and any
// other costs maxRest at once.
type breaker struct {
	mu    sync.Mutex
	rest  time.Duration // after the next failure
	until time.Time
}

// do sends a request, or returns errResting.
func (b *breaker) do(ctx context.Context, request func() error) error {
	if b.resting() {
		return errResting
	}
	err := request()
	b.note(ctx, err)
	return err
}

func (b *breaker) resting() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.until)
}

// note counts the result of a request.
func (b *breaker) note(ctx context.Context, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	switch {
	case err == nil:
		b.rest = 0
	case errors.Is(err, ErrConflict), errors.Is(err, ErrBadRecord): // these concern one record
	case ctx.Err() != nil: // the caller gave up
	case now.Before(b.until): // a concurrent request has counted
	case b.rest == 0, errors.Is(err, backend.ErrUnavailable):
		b.until = now.Add(b.rest)
		b.rest = min(max(2*b.rest, time.Second), maxRest)
	default:
		b.until = now.Add(maxRest)
	}
}
