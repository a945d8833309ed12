package redsync

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/mutex"
)

// sessionStore is the store that On and Renewing use. It reports errors as if it were a single
// server.
type sessionStore struct{ source expiring.Source }

func (s *sessionStore) lock(ctx context.Context, set *settings, value string, tries int) (hold, string, error) {
	made := 0
	l, err := s.source.Lock(ctx, []string{set.key}, set.expiry, func() (time.Duration, bool) {
		made++
		if made == tries {
			return 0, false
		}
		return set.pause(made), true
	})
	switch {
	case err != nil && ctx.Err() != nil && tries > 1:
		return nil, "", ErrFailed
	case err != nil:
		return nil, "", translateError(err)
	}
	h := &sessionHold{source: &s.source}
	h.lock.Store(l)
	return h, value, nil
}

func (s *sessionStore) adopt(value string) hold { return noHold{hasValue: value != ""} }

// translateError converts a session's error to the original library's error.
func translateError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, mutex.ErrHeld):
		return answers{{vote: voteRefused}}.err()
	case errors.Is(err, mutex.ErrLost):
		return answers{{vote: voteFoundFree}}.err()
	}
	return answers{failedAnswer(err)}.err()
}

type sessionHold struct {
	source *expiring.Source
	lock   atomic.Pointer[expiring.Lock] // an Extend with WithSetNXOnExtend may replace it
}

func (h *sessionHold) until() time.Time { return h.lock.Load().Until() }

func (h *sessionHold) unlock(ctx context.Context, _ *settings) (bool, error) {
	err := h.lock.Load().Unlock(ctx)
	return err == nil, translateError(err)
}

func (h *sessionHold) extend(ctx context.Context, s *settings) (bool, error) {
	old := h.lock.Load()
	if err := old.Extend(ctx, s.expiry); !errors.Is(err, mutex.ErrLost) {
		return err == nil, translateError(err)
	}
	// After Close the key is still ours, and could not be locked again once released.
	if !s.retakeOnExtend || old.EndedByClose() {
		return false, translateError(mutex.ErrHeld)
	}
	// The old lock has ended, but wait for its release, which may still be in flight.
	_ = old.Unlock(ctx)
	l, err := h.source.Lock(ctx, []string{s.key}, s.expiry, func() (time.Duration, bool) { return 0, false })
	if err != nil {
		return false, translateError(err)
	}
	h.lock.Store(l)
	return true, nil
}

func (h *sessionHold) valid(ctx context.Context, _ *settings) (bool, error) {
	if err := h.lock.Load().Confirm(ctx); !errors.Is(err, mutex.ErrLost) {
		return err == nil, translateError(err)
	}
	return false, translateError(mutex.ErrHeld)
}

// noHold stands in for the hold while a mutex that uses a session has never been locked.
type noHold struct{ hasValue bool }

func (noHold) until() time.Time { return time.Time{} }

func (h noHold) unlock(_ context.Context, s *settings) (bool, error) { return h.fail(s, mutex.ErrLost) }
func (h noHold) extend(_ context.Context, s *settings) (bool, error) { return h.fail(s, mutex.ErrHeld) }
func (h noHold) valid(_ context.Context, s *settings) (bool, error)  { return h.fail(s, mutex.ErrHeld) }

func (h noHold) fail(s *settings, usual error) (bool, error) {
	if h.hasValue {
		return false, fmt.Errorf("redsync: WithValue for %q on a session: %w: use redsync.New, or Export and Import of package mutex",
			s.key, errors.ErrUnsupported)
	}
	return false, translateError(usual)
}
