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
	if err := s.checkLasts("export"); err != nil {
		return backend.Lease{}, time.Time{}, err
	}
	err = k.withResends(ctx, func() (err error) {
		if err := k.awaitTurn(ctx); err != nil {
			return fail.Unanswered(ctx, "export", k.key, err)
		}
		if err := s.checkLasts("export"); err != nil {
			return err
		}
		r := k.newRenewal(max(travel, k.policy.TTL))
		r.unplanned = true
		until, err = k.extend(ctx, ctx, r)
		return err
	})
	err = cmp.Or(s.checkLasts("export"), err)
	if err != nil {
		return backend.Lease{}, time.Time{}, err
	}

	s.end(k.elapsed())
	s.seat.Overdue()
	s.expectUnlock()
	k.enter(done)
	return k.term.Lease, until, nil
}
