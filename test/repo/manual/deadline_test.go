package manual_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

func exportAfterAShortWait(ctx context.Context, s *mutex.Session, export func(context.Context) error) error {
	h, err := s.Mutex("export").With(mutex.LockOptions{MaxWait: 5 * time.Second}).Hold(ctx)
	if err != nil {
		return err
	}
	defer h.Unlock(ctx)
	work, stop := h.Context(ctx) // ends if the lock is lost
	defer stop()
	return export(work)
}

func TestDeadlineLimitsTheWaitAndNotTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, other := twoSessions(t)
		export := func(ctx context.Context) error {
			sleep.For(ctx, time.Minute)
			return ctx.Err()
		}
		first := make(chan error)
		go func() { first <- exportAfterAShortWait(t.Context(), s, export) }()
		time.Sleep(30 * time.Second)

		begin := time.Now()
		err := exportAfterAShortWait(t.Context(), other, export)
		if took := time.Since(begin); !errors.Is(err, mutex.ErrHeld) || took != 5*time.Second {
			t.Errorf("the second export: got %v after %v, want ErrHeld after 5s", err, took)
		}
		if err := <-first; err != nil {
			t.Errorf("the first export: %v", err)
		}
		wantHeld(t, other, "export", false)
	})
}
