package mutex_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestMaxInFlightSetsThePaceOfABurst(t *testing.T) {
	const locks, roundTrip = 300, 10 * ms
	for maxInFlight, rounds := range map[int]time.Duration{5: 60, 150: 2, -1: 1} {
		runInBubble(t, func(t *testing.T) {
			s := newSession(t, withLatency(memory.New(nil), roundTrip), &mutex.Options{MaxInFlight: maxInFlight})
			defer s.Close(t.Context())
			began := time.Now()
			var all sync.WaitGroup
			for i := range locks {
				all.Go(func() { wantNoErr(t, s.Mutex(strconv.Itoa(i)).Lock(t.Context())) })
			}
			all.Wait()
			wantElapsed(t, began, rounds*roundTrip)
		})
	}
}

// sessionWithOneRequestSlot returns a session with a MaxInFlight of 1, on which the key "silent"
// gets no answer, and "flaky" gets an unknown outcome. The function jam occupies the session's only
// request slot.
func sessionWithOneRequestSlot(t *testing.T, patience time.Duration) (s *mutex.Session, jam func()) {
	faulty := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		switch key := c.Keys()[0]; {
		case key == "silent":
			<-ctx.Done()
			return backend.Reply{}, ctx.Err()
		case key == "flaky" && c.Op == backend.OpAcquire:
			_, _ = c.Next(ctx)
			return backend.Reply{}, backend.ErrUnavailable
		// No call for an "unsent" key may reach the store, except a probe. Stop checking once the
		// test has ended, since jam then no longer occupies the request slot.
		case strings.HasPrefix(key, "unsent") && c.Op != backend.OpProbe && t.Context().Err() == nil:
			t.Errorf("the store has got a call of %s for %q", c.Op, key)
		}
		return c.Next(ctx)
	}})
	s = newSession(t, faulty(memory.New(nil)), &mutex.Options{MaxInFlight: 1, Patience: patience})
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s, func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_ = s.Mutex("silent").Lock(ctx)
	}
}

func TestHolderRenewsAndUnlocksAtMaxInFlight(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, jam := sessionWithOneRequestSlot(t, 0)
		h := mustHold(t, s.Mutex("held"))
		go jam()
		time.Sleep(time.Minute)
		wantNoErr(t, h.Unlock(t.Context()))
	})
}

func TestLockThatWasNeverSentSaysSo(t *testing.T) {
	calls := map[string]func(context.Context, *mutex.Session) error{
		"Lock":    func(ctx context.Context, s *mutex.Session) error { return s.Mutex("unsent").Lock(ctx) },
		"TryLock": func(ctx context.Context, s *mutex.Session) error { return s.Mutex("unsent").TryLock(ctx) },
		"RLock":   func(ctx context.Context, s *mutex.Session) error { return s.RWMutex("unsent").RLock(ctx) },
		"All": func(ctx context.Context, s *mutex.Session) error {
			_, err := s.All("unsent/1", "unsent/2").Hold(ctx)
			return err
		},
		"Semaphore": func(ctx context.Context, s *mutex.Session) error {
			_, err := s.Semaphore("unsent", 3).Acquire(ctx, 1)
			return err
		},
	}
	for end, c := range map[string]struct {
		patience, deadline time.Duration
		want               error
	}{
		"short deadline": {deadline: time.Second, want: context.DeadlineExceeded},
		"long deadline":  {deadline: 8 * time.Second, want: backend.ErrUnavailable},
		"usual patience": {want: backend.ErrUnavailable},
		"short patience": {patience: time.Second, want: backend.ErrUnavailable},
		"no patience":    {patience: -1, want: backend.ErrUnavailable},
	} {
		for name, call := range calls {
			runInBubble(t, func(t *testing.T) {
				s, jam := sessionWithOneRequestSlot(t, c.patience)
				go jam()
				synctest.Wait()
				ctx := t.Context()
				if c.deadline > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.deadline)
					defer cancel()
				}
				err := call(ctx, s)
				if !errors.Is(err, mutex.ErrBacklog) || !errors.Is(err, c.want) || !backend.Unsent(err) {
					t.Fatalf("%s, %s: got %v (unsent: %v), want an unsent ErrBacklog and %v", name, end, err, backend.Unsent(err), c.want)
				}
				if text := err.Error(); !strings.Contains(text, "not sent, since earlier requests have had no answer") || strings.Contains(text, "unknown") {
					t.Errorf("%s, %s: got %q, want the store's silence, and no unknown outcome", name, end, text)
				}
			})
		}
	}
}

func TestLockQueuedBehindABackloggedLockReturnsErrBacklog(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, jam := sessionWithOneRequestSlot(t, 0)
		go jam()
		synctest.Wait()
		m := s.Mutex("unsent")
		go func() { _ = m.Lock(t.Context()) }()
		synctest.Wait()
		// Both calls queue behind the Lock above. The first call times out before that Lock's first
		// attempt has failed, and the second call afterwards.
		for _, deadline := range []time.Duration{time.Second, 7 * time.Second} {
			err := doWithin(t, deadline, m.Do)
			wantErr(t, err, mutex.ErrBacklog, context.DeadlineExceeded)
			if !backend.Unsent(err) || errors.Is(err, mutex.ErrHeld) {
				t.Errorf("got %v, want an unsent error without ErrHeld", err)
			}
		}
	})
}

func TestLockErrorIsNotMarkedUnsentIfAnyAttemptWasSent(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s, jam := sessionWithOneRequestSlot(t, 0)
		time.AfterFunc(time.Second, jam)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := s.Mutex("flaky").Lock(ctx); !errors.Is(err, mutex.ErrBacklog) || backend.Unsent(err) {
			t.Errorf("got %v (unsent: %v), want ErrBacklog after an attempt that was sent", err, backend.Unsent(err))
		}
	})
}
