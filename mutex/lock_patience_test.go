package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// unavailableError returns e as an ErrUnavailable, the error of a server that may be back soon.
func unavailableError(e backend.Error) error {
	e.Err = fmt.Errorf("%w: %w", backend.ErrUnavailable, errLinkDown)
	return &e
}

// beginOutage makes every call fail with ErrUnavailable for d, without reaching the store.
func beginOutage(n *backendtest.Double, d time.Duration) {
	n.OnRequest(func(context.Context, backendtest.Call) error { return unavailableError(backend.Error{Unsent: true}) })
	time.AfterFunc(d, func() { n.OnRequest(nil) })
}

func TestLockWaitsForAServerUntilDeadlineOrPatienceEnds(t *testing.T) {
	for name, tc := range map[string]struct {
		patience, deadline, outage time.Duration
		failsAfter                 time.Duration // zero if Lock succeeds
	}{
		"back in time":                   {patience: 0, deadline: 0, outage: 30 * time.Second, failsAfter: 0},
		"away for too long":              {patience: 0, deadline: 0, outage: time.Hour, failsAfter: 45 * time.Second},
		"back before the deadline":       {patience: 0, deadline: 3 * time.Minute, outage: 2 * time.Minute, failsAfter: 0},
		"the deadline passes":            {patience: 0, deadline: 10 * time.Second, outage: time.Hour, failsAfter: 10 * time.Second},
		"patience of one's own":          {patience: time.Minute, deadline: 0, outage: time.Hour, failsAfter: time.Minute},
		"no patience":                    {patience: -1, deadline: 0, outage: 30 * time.Second, failsAfter: 1},
		"no patience, and some deadline": {patience: -1, deadline: time.Minute, outage: 30 * time.Second, failsAfter: 1},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				beginOutage(n, tc.outage)
				m := newMutex(t, n, &mutex.Options{Patience: tc.patience})
				ctx := t.Context()
				if tc.deadline > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, tc.deadline)
					defer cancel()
				}
				begin := time.Now()
				err := m.Lock(ctx)
				took := time.Since(begin)
				if tc.failsAfter == 0 {
					if err != nil || took < tc.outage || took > tc.outage+time.Second {
						t.Fatalf("got %v after %v; want a lock after %v", err, took, tc.outage)
					}
					if err := m.Unlock(ctx); err != nil {
						t.Error(err)
					}
					return
				}
				wantErr(t, err, backend.ErrUnavailable, errLinkDown)
				if want := tc.failsAfter.Truncate(time.Second); took != want {
					t.Errorf("failed after %v; want %v", took, want)
				}
				if errors.Is(err, context.DeadlineExceeded) != (ctx.Err() != nil) {
					t.Errorf("got %v, though ctx says %v", err, ctx.Err())
				}
				if got := len(n.Calls(backendtest.Acquire)); got > 200 {
					t.Errorf("%d attempts", got)
				}
				// Nothing was sent, so there is nothing to release.
				begin = time.Now()
				if err := m.Session().Close(t.Context()); err != nil || time.Since(begin) > 0 {
					t.Errorf("Close took %v and returned %v", time.Since(begin), err)
				}
			})
		})
	}
}

// Lock does not wait if an operator has to act, if the error is not ErrUnavailable, or if the
// outage is known to outlast Patience.
func TestLockFailsAtOnceOnALastingError(t *testing.T) {
	for name, err := range map[string]error{
		"wrong password": errors.New("WRONGPASS"),
		"too long":       unavailableError(backend.Error{For: 46 * time.Second}),
	} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, err })
			begin := time.Now()
			wantErr(t, newMutex(t, n, nil).Lock(t.Context()), err)
			wantElapsed(t, begin, 0)
			if got := len(n.Calls(backendtest.Acquire)); got != 1 {
				t.Errorf("%s: %d attempts", name, got)
			}
			time.Sleep(time.Minute)
		})
	}
}

// A caller with a deadline keeps waiting when the callers without a deadline give up.
func TestCallerWithADeadlineKeepsWaitingWhenOthersGiveUp(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		beginOutage(n, 2*time.Minute)
		s, err := mutex.NewSession(n, nil)
		if err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		all.Go(func() { wantErr(t, s.Mutex("k").Lock(context.Background()), backend.ErrUnavailable) })
		time.Sleep(time.Second)
		for range 3 {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				if err := s.Mutex("k").Do(ctx, func(context.Context) error { return nil }); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
}

// Replies are lost for a while. A lease that an earlier attempt has left behind never blocks the
// Lock.
func TestLockIsNotBlockedByItsOwnUnansweredGrant(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, 9 * time.Second, 30 * time.Second} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnReply(func(context.Context, backendtest.Call) error { return unavailableError(backend.Error{}) })
			time.AfterFunc(outage, func() { n.OnReply(nil) })
			begin := time.Now()
			m := newMutex(t, n, nil)
			if err := m.Lock(t.Context()); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(begin); took > outage+2*time.Second {
				t.Errorf("away for %v, locked after %v", outage, took)
			}
			released := make(map[string]bool)
			starts := make(map[string]time.Time)
			last := ""
			for _, c := range n.Calls() {
				owner := c.Lease.Owner
				switch {
				case c.Verb == backendtest.Release:
					released[owner] = true
				case released[owner]:
					t.Fatal("an owner was used again after its release")
				case last != "" && owner != last && !released[last]:
					t.Fatal("a new owner came before the release of the old one")
				case !starts[owner].IsZero() && !starts[owner].Equal(c.Lease.Start):
					t.Fatal("the same attempt has another Start")
				default:
					last, starts[owner] = owner, c.Lease.Start
				}
			}
			if err := m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
			wantKeyFree(t, n)
		})
	}
}

// A connection has died unnoticed. Neither TryLock nor Unlock fails because of that.
func TestTryLockAndUnlockSucceedDespiteADeadConnection(t *testing.T) {
	for name, link := range map[string]func(*backendtest.Double, backendtest.CallHook){
		"request lost": (*backendtest.Double).OnRequest,
		"reply lost":   (*backendtest.Double).OnReply,
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				die := func() {
					link(n, func(context.Context, backendtest.Call) error {
						time.Sleep(3 * time.Second)
						link(n, nil)
						return unavailableError(backend.Error{})
					})
				}
				m := newMutex(t, n, nil)
				die()
				if err := m.TryLock(t.Context()); err != nil {
					t.Fatal(err)
				}
				die()
				if err := m.Unlock(t.Context()); err != nil {
					t.Fatal(err)
				}
				wantKeyFree(t, n)
			})
		})
	}
}

// An Unlock whose reply was lost is sent again, and finds that the next holder has the lock by now.
// It must still return nil.
func TestRetriedUnlockDoesNotReportALoss(t *testing.T) {
	for name, layers := range map[string][]backend.Middleware{
		"by the session": nil,
		"by a layer":     {retry.Middleware(retry.Constant(10 * ms))},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				m, next := newMutex(t, backend.Wrap(n, layers...), nil), newMutex(t, n.Inner, nil)
				if err := m.Lock(t.Context()); err != nil {
					t.Fatal(err)
				}
				n.OnReply(func(ctx context.Context, c backendtest.Call) error {
					n.OnReply(nil)
					if err := next.Lock(ctx); err != nil {
						t.Error(err)
					}
					return unavailableError(backend.Error{})
				})
				if err := m.Unlock(t.Context()); err != nil {
					t.Errorf("Unlock of a valid hold: %v", err)
				}
				if err := next.Unlock(t.Context()); err != nil {
					t.Errorf("the next holder: %v", err)
				}
			})
		})
	}
}

func TestLockerReportsAnOutageImmediately(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		beginOutage(n, 10*time.Second)
		begin := time.Now()
		var told []error
		l := mutex.Locker(t.Context(), newMutex(t, n, &mutex.Options{Report: func(_ string, err error) {
			told = append(told, err)
			wantElapsed(t, begin, 0)
		}}))
		l.Lock()
		defer l.Unlock()
		if len(told) != 1 || !errors.Is(told[0], errLinkDown) {
			t.Errorf("reported %v; want %v, once", told, errLinkDown)
		}
	})
}

// A Lock that takes over the last holder's lease first asks the server for more tokens. If the
// server is silent, Lock must fail after Options.Patience.
func TestPatienceCoversTheTakeOverOfALease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		const patience = 2 * time.Second
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{Patience: patience, Linger: 10 * time.Millisecond})
		if err := errors.Join(m.Lock(t.Context()), m.Unlock(t.Context())); err != nil {
			t.Fatal(err)
		}
		n.OnRequest(func(ctx context.Context, _ backendtest.Call) error {
			<-ctx.Done()
			return errors.Join(errLinkDown, ctx.Err())
		})
		defer m.Session().Close(t.Context()) // waits for the release, which would outlive the bubble

		begin := time.Now()
		err := m.Lock(t.Context())
		if took := time.Since(begin); took != patience {
			t.Errorf("failed after %v; want %v", took, patience)
		}
		wantErr(t, err, backend.ErrUnavailable, errLinkDown)
		if errors.Is(err, context.Canceled) {
			t.Errorf("got %v, though the caller's context has not ended", err)
		}
	})
}

// A layer, such as a full concurrency limiter, blocks a batch until its context ends. The call must
// fail with ErrUnavailable after Options.Patience.
func TestPatienceLimitsABatchThatALayerBlocks(t *testing.T) {
	const patience = 45 * time.Second
	calls := map[string]func(context.Context, *mutex.Session) (*mutex.Holds, error){
		"All": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.All("a", "b", "c").Hold(ctx)
		},
		"Semaphore": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.Semaphore("pool", 8).Acquire(ctx, 4)
		},
	}
	full := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op != backend.OpAcquire {
			return c.Next(ctx)
		}
		<-ctx.Done()
		return backend.Reply{}, ctx.Err()
	}})
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s := newSession(t, full(memory.New(nil)), &mutex.Options{Patience: patience})
				defer s.Close(t.Context())
				begin := time.Now()
				_, err := call(t.Context(), s)
				if took := time.Since(begin); took != patience {
					t.Errorf("failed after %v; want %v", took, patience)
				}
				wantErr(t, err, backend.ErrUnavailable)
				if errors.Is(err, context.Canceled) {
					t.Errorf("got %v, though the caller's context has not ended", err)
				}
			})
		})
	}
}
