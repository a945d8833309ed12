package mutex_test

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// socketDeadline is a backend whose requests fail at their deadline, without a look at the context.
type socketDeadline struct{ backend.Backend }

func (socketDeadline) Acquire(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
	deadline, _ := ctx.Deadline()
	time.Sleep(time.Until(deadline))
	return backend.Lease{}, os.ErrDeadlineExceeded
}

func (b socketDeadline) Transfer(ctx context.Context, _, want backend.Lease) (backend.Lease, error) {
	return b.Acquire(ctx, want)
}

func TestCallReportsADeadlineThatTheBackendNoticesFirst(t *testing.T) {
	for _, patience := range []time.Duration{0, -1} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			credential, _, err := mustHold(t, newMutex(t, b, nil)).Export(t.Context(), time.Minute)
			wantNoErr(t, err)
			s := newSession(t, socketDeadline{backendtest.New(b)}, &mutex.Options{Patience: patience})
			defer s.Close(t.Context())
			for name, call := range map[string]func(context.Context) error{
				"Lock":      s.Mutex("a").Lock,
				"TryLock":   s.Mutex("b").TryLock,
				"RLock":     s.RWMutex("c").RLock,
				"All":       func(ctx context.Context) error { return s.All("d", "e").Do(ctx, useNoKeys) },
				"Semaphore": func(ctx context.Context) error { return s.Semaphore("f", 2).Do(ctx, 1, doNothing) },
				"Import":    func(ctx context.Context) error { _, err := s.Import(ctx, credential); return err },
			} {
				if err := call(lateTimerContext{timeoutContext(t, 50*ms)}); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s: got %v; want context.DeadlineExceeded", name, err)
				}
			}
		})
	}
}
