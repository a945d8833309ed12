package lease

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Export ends the section, which is no reader's, and leaves the key locked for another process: for the
// time of travel if the backend allows it, and at least for a term. The key is certain to stay locked
// before until. Unlock still has to be called, for the gate. After an error the section goes on.
func (s *Section) Export(ctx context.Context, travel time.Duration) (_ backend.Lease, until time.Time, err error) {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	until, err = s.extendForCaller(ctx, "export", max(travel, k.policy.TTL))
	if err != nil {
		return backend.Lease{}, time.Time{}, err
	}

	s.end(k.elapsed())
	s.seat.Overdue()
	s.expectUnlock()
	k.enter(done)
	return k.term.Lease, until, nil
}
