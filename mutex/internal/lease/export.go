package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Export ends the section, which is no reader's, and leaves the key locked for another process: for the
// time of travel if the backend allows it, and at least for a term. The key is certain to stay locked
// before until. Unlock still has to be called, for the gate. After an error the section goes on.
func (s *Section) Export(ctx context.Context, travel time.Duration) (_ backend.Lease, until time.Time, err error) {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	if err := s.checkExport(); err != nil {
		return backend.Lease{}, time.Time{}, err
	}
	err = k.withResends(ctx, func() (err error) {
		if err := k.awaitTurn(ctx); err != nil {
			return fail.Unanswered(ctx, "export", k.key, err)
		}
		if err := s.checkExport(); err != nil {
			return err
		}
		until, err = k.extend(ctx, ctx, max(travel, k.policy.TTL))
		return err
	})
	err = cmp.Or(s.checkExport(), err)
	if err != nil {
		return backend.Lease{}, time.Time{}, err
	}

	s.end(k.elapsed())
	s.seat.Overdue()
	s.expectUnlock()
	k.enter(done)
	return k.term.Lease, until, nil
}

// checkExport returns an error if the section has ended, as it may have during any wait.
func (s *Section) checkExport() error {
	k := s.keeper
	if s.lasts(k.now()) {
		return nil
	}
	return cmp.Or(s.lossError(), fail.WithKey("export", k.key, k.pool.cfg.Errors.NotLocked))
}
