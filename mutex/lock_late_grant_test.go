package mutex_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// On an overloaded machine, a process may read its grant only after the lease has expired. Lock
// must then retry once.
func TestLockRetriesOnceIfItsGrantArrivesTooLate(t *testing.T) {
	for name, tc := range map[string]struct {
		lock             func(*mutex.Leased, context.Context) error
		patience         time.Duration
		stalls, attempts int
	}{
		"once":             {lock: (*mutex.Leased).Lock, patience: 0, stalls: 1, attempts: 2},
		"always":           {lock: (*mutex.Leased).Lock, patience: 0, stalls: 100, attempts: 2},
		"TryLock":          {lock: (*mutex.Leased).TryLock, patience: 0, stalls: 1, attempts: 1},
		"without patience": {lock: (*mutex.Leased).Lock, patience: -1, stalls: 1, attempts: 1},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnReply(func(_ context.Context, c backendtest.Call) error {
					if c.Verb == backendtest.Acquire && len(n.Calls(c.Verb)) <= tc.stalls {
						time.Sleep(11 * time.Second)
					}
					return nil
				})
				err := tc.lock(newMutex(t, n, &mutex.Options{Patience: tc.patience}), t.Context())
				if got := len(n.Calls(backendtest.Acquire)); got != tc.attempts || (err == nil) != (got > tc.stalls) {
					t.Errorf("%v after %d attempts, want %d", err, got, tc.attempts)
				}
			})
		})
	}
}
