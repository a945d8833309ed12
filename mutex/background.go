package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// orphan is a lease whose release nobody waits for.
type orphan struct {
	ctx   context.Context // for its values
	lease backend.Lease
	ends  time.Time                   // when nothing is left to be released
	ready func(context.Context) error // waits until the release may be sent; nil: it may
}

// releaseLater releases a lease in the background: one that may have been granted to
// nobody, or that its holder has lost. It waits for ready first, if there is one.
// The caller has called startWork, or Close might not wait for this.
func (s *Session) releaseLater(ctx context.Context, l backend.Lease, ready func(context.Context) error) {
	s.mu.Lock()
	s.work++
	s.mu.Unlock()
	go s.releases.serve(orphan{ctx, l, time.Now().Add(l.TTL), ready}, s.releaseUntilAnswered)
}

// releaseUntilAnswered repeats the release until it is answered, or a whole term
// has passed.
func (s *Session) releaseUntilAnswered(left orphan) {
	defer s.finishWork()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(left.ctx), left.ends)
	defer cancel()
	if ctx.Err() != nil {
		return
	}
	defer context.AfterFunc(s.background, cancel)()
	if left.ready != nil && left.ready(ctx) != nil {
		return
	}
	for n := 0; ; n++ {
		err := s.backend.Release(ctx, left.lease)
		pause := 5 * time.Millisecond << min(n, 6)
		if err == nil || errors.Is(err, ErrLost) || isInvalid(err) || !sleep.For(ctx, pause/2+jitter.Of(left.lease.Owner, n, pause)) {
			return
		}
	}
}
