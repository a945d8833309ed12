package cas

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// optionalRecordBreakers has a circuit breaker for each kind of request for queues and barriers. A
// store may refuse these records permanently, because of access rights or a quota, and then must
// not be asked for them in every call.
type optionalRecordBreakers struct{ reads, creates, updates breaker }

var errSuspended = errors.New("requests of this kind have failed of late")

// readOptional reads a queue or a barrier, unless such reads keep failing.
func (c *call) readOptional(ctx context.Context) (s *state, err error) {
	err = c.breakers.reads.do(ctx, func() error {
		s, err = c.read(ctx)
		return c.wrapError(ctx, err)
	})
	return s, err
}

// writeOptional writes a queue or a barrier, unless such writes keep failing. A quota refuses only
// new records, so creates and updates have separate breakers.
func (c *call) writeOptional(ctx context.Context, s *state) error {
	kind := &c.breakers.updates
	if s.version == "" {
		kind = &c.breakers.creates
	}
	return kind.do(ctx, func() error { return c.wrapError(ctx, c.swap(ctx, s)) })
}

const maxSuspension = time.Minute

// breaker is a circuit breaker: it suspends requests that keep failing. It tolerates the first
// failure, since a suspension makes the client lose its queue entries for all keys. After the first
// failure, each ErrUnavailable doubles the suspension, from a second up to maxSuspension, and any
// other error suspends requests for maxSuspension at once.
type breaker struct {
	mu             sync.Mutex
	nextSuspension time.Duration
	suspendedUntil time.Time
}

// do sends a request, or returns errSuspended. A failure may suspend further requests.
func (b *breaker) do(ctx context.Context, request func() error) error {
	b.mu.Lock()
	suspended := time.Now().Before(b.suspendedUntil)
	b.mu.Unlock()
	if suspended {
		return errSuspended
	}
	err := request()

	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	switch {
	case err == nil:
		b.nextSuspension = 0
	case errors.Is(err, ErrConflict), errors.Is(err, ErrBadRecord): // only one record is affected
	case ctx.Err() != nil: // the caller gave up
	case now.Before(b.suspendedUntil): // a concurrent failure has already begun this suspension
	case b.nextSuspension == 0, errors.Is(err, backend.ErrUnavailable):
		b.suspendedUntil = now.Add(b.nextSuspension)
		b.nextSuspension = min(max(2*b.nextSuspension, time.Second), maxSuspension)
	default:
		b.suspendedUntil = now.Add(maxSuspension)
	}
	return err
}
