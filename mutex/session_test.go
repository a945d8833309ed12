package mutex_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestCloseFailsWaitersAndReleasesHolds(t *testing.T) {
	for name, b := range map[string]func(backend.Backend) backend.Backend{
		"waiter":  func(b backend.Backend) backend.Backend { return b },
		"polling": func(b backend.Backend) backend.Backend { return backendtest.New(b) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				inner := memory.New(nil)
				mustHold(t, newMutex(t, inner, nil)) // another session holds "k"
				s, err := mutex.NewSession(b(inner), nil)
				if err != nil {
					t.Fatal(err)
				}
				mine, err := s.Mutex("mine").Hold(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				var wg sync.WaitGroup
				for _, key := range []string{"k", "k", "mine"} {
					wg.Go(func() {
						err := s.Mutex(key).Lock(t.Context())
						wantErr(t, err, mutex.ErrClosed)
						if errors.Is(err, context.Canceled) {
							t.Errorf("Lock = %v; but nobody cancelled it", err)
						}
					})
				}
				time.Sleep(time.Minute)
				begin := time.Now()
				for range 2 {
					if err := s.Close(t.Context()); err != nil {
						t.Error(err)
					}
				}
				wg.Wait()
				wantElapsed(t, begin, 0)
				if lossReason(mine) != mutex.Closed || !isClosed(mine.Lost()) {
					t.Errorf("after Close: %v; want %q", mine.Err(), mutex.Closed)
				}
				l := backend.Lease{Key: "mine", Owner: "other", TTL: time.Second}
				if _, err := inner.Acquire(t.Context(), l); err != nil {
					t.Error(err)
				}
				wantErr(t, mine.Unlock(t.Context()), mutex.ErrLost)
				wantErr(t, s.Mutex("other").Lock(t.Context()), mutex.ErrClosed)
				wantErr(t, s.Mutex("other").TryLock(t.Context()), mutex.ErrClosed)
			})
		})
	}
}

// The holder is told before its key is released.
func TestCloseNotifiesHoldersBeforeReleasingTheirKeys(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		h := mustHold(t, m)
		ctx, cancel := h.Context(t.Context())
		defer cancel()
		lost := h.Lost()
		n.OnRelease(func(_ context.Context, l backend.Lease) error {
			if !isClosed(lost) || ctx.Err() == nil || h.Until().After(time.Now()) {
				t.Error("released before the holder was told")
			}
			return n.Inner.Release(t.Context(), l)
		})
		if err := m.Session().Close(t.Context()); err != nil {
			t.Error(err)
		}
		if got := len(n.Calls("release")); got != 1 {
			t.Errorf("%d releases; want 1", got)
		}
	})
}

func TestCloseWorksWithACancelledContextAndIsBounded(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		mustHold(t, m)
		if err := m.Session().Close(cancelledContext(t)); err != nil {
			t.Error(err)
		}
		wantKeyFree(t, n.Inner)

		n.OnRelease(neverAnswer)
		m, begin := newMutex(t, n, nil), time.Now()
		mustHold(t, m)
		err := m.Session().Close(cancelledContext(t))
		wantElapsed(t, begin, time.Second)
		wantErr(t, err, context.Canceled)
	})
}

// Close waits for background releases, and cancels them when its context ends.
func TestCloseCancelsBackgroundReleasesAtItsDeadline(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown })
		n.OnRelease(neverAnswer)
		m, begin := newMutex(t, n, nil), time.Now()
		wantErr(t, m.Lock(t.Context()), errLinkDown)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		wantErr(t, m.Session().Close(ctx), context.DeadlineExceeded)
		synctest.Wait()
		wantElapsed(t, begin, 2*time.Second)
		if err := m.Session().Close(t.Context()); err != nil {
			t.Errorf("nothing is under way any more, but: %v", err)
		}
		wantElapsed(t, begin, 2*time.Second)
	})
}

func TestGrantThatArrivesDuringCloseIsReleased(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return n.Inner.Acquire(t.Context(), l)
		})
		m := newMutex(t, n, nil)
		var wg sync.WaitGroup
		wg.Go(func() { wantErr(t, m.Lock(t.Context()), mutex.ErrClosed) })
		time.Sleep(time.Second)
		if err := m.Session().Close(t.Context()); err != nil {
			t.Error(err)
		}
		wantKeyFree(t, n.Inner)
		wg.Wait()
	})
}

func TestSessionsOfOneProcessExcludeEachOther(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		one, two := newMutex(t, b, nil), newMutex(t, b, nil)
		mustHold(t, one)
		wantErr(t, two.TryLock(t.Context()), mutex.ErrHeld)
		if err := two.Session().Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// When a deadline or Close cancels a backend call, context.Cause must tell the backend which of the
// two it was.
func TestCloseCancelsBackendCallsInFlight(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var causes []error
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			causes = append(causes, context.Cause(ctx))
			return backend.Lease{}, ctx.Err()
		})
		m := newMutex(t, n, nil)
		s := m.Session()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantErr(t, m.Lock(ctx), context.DeadlineExceeded)
		go func() {
			time.Sleep(time.Second)
			s.Close(t.Context())
		}()
		wantErr(t, m.Lock(t.Context()), mutex.ErrClosed)
		if len(causes) != 2 || !errors.Is(causes[0], context.DeadlineExceeded) || !errors.Is(causes[1], mutex.ErrClosed) {
			t.Errorf("the calls ended with %v", causes)
		}
	})
}

// Close retries an Unlock that was not confirmed, and returns the error if the release fails again.
func TestCloseRetriesAnUnconfirmedRelease(t *testing.T) {
	for _, down := range []bool{false, true} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnRelease(func(context.Context, backend.Lease) error { return errLinkDown })
			m := newMutex(t, n, nil)
			wantErr(t, mustHold(t, m).Unlock(t.Context()), errLinkDown)
			if !down {
				n.OnRelease(nil)
			}
			if err := m.Session().Close(t.Context()); errors.Is(err, errLinkDown) != down {
				t.Errorf("Close = %v; is the link down: %v", err, down)
			}
			if !down {
				wantKeyFree(t, n.Inner)
			}
		})
	}
}

func TestCloseIsBoundedWithoutADeadline(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(neverAnswer)
		s, begin := newMutex(t, n, nil).Session(), time.Now()
		mustHold(t, s.Mutex("k"))
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			time.Sleep(time.Minute) // ignores its context
			return backend.Lease{}, errLinkDown
		})
		go s.Mutex("other").Lock(t.Context())
		synctest.Wait()
		if err := s.Close(t.Context()); err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close = %v; want an unknown outcome", err)
		}
		wantElapsed(t, begin, 11*time.Second)
		time.Sleep(time.Minute)
	})
}
