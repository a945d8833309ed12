package mutex_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

var errJob = errors.New("job failed")

func TestDoUnlocksHoweverItsFunctionEnds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newMutex(t, b, nil)
		for name, f := range map[string]func(context.Context) error{
			"nil":   func(context.Context) error { return nil },
			"error": func(context.Context) error { return errJob },
			"panic": func(context.Context) error { panic(errJob) },
		} {
			var panicked error
			func() {
				defer func() { panicked, _ = recover().(error) }()
				err := m.Do(t.Context(), func(ctx context.Context) error {
					if _, ok := fencing.FromContext(ctx); !ok {
						t.Error("no token")
					}
					wantErr(t, m.TryLock(ctx), mutex.ErrHeld)
					return f(ctx)
				})
				if (name == "error") != errors.Is(err, errJob) || (name == "nil") != (err == nil) {
					t.Errorf("%s: Do = %v", name, err)
				}
			}()
			if (name == "panic") != (panicked == errJob) {
				t.Errorf("%s: panicked with %v", name, panicked)
			}
			wantKeyFree(t, b)
		}
	})
}

func TestDoTellsOfALossWhateverItsFunctionReturns(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), &mutex.Options{RenewEvery: -1})
		for name, f := range map[string]func(ctx context.Context) error{
			"nil":     func(context.Context) error { return nil },
			"error":   func(context.Context) error { return errJob },
			"ctx.Err": func(ctx context.Context) error { return ctx.Err() },
			"cause":   func(ctx context.Context) error { return context.Cause(ctx) },
		} {
			err := m.Do(t.Context(), func(ctx context.Context) error {
				<-ctx.Done()
				return f(ctx)
			})
			wantErr(t, err, mutex.ErrLost)
			var lost *mutex.LostError
			if !errors.As(err, &lost) || lost.Reason != mutex.Expired {
				t.Errorf("%s: Do = %v", name, err)
			}
			if (name == "error") != errors.Is(err, errJob) || (name == "ctx.Err") != errors.Is(err, context.Canceled) {
				t.Errorf("%s: Do = %v", name, err)
			}
			if name == "cause" && err != error(lost) {
				t.Errorf("Do = %v; want the loss once", err)
			}
		}
	})
}

func TestDoDoesNotRunWithoutTheLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown })
		err := newMutex(t, n, nil).Do(t.Context(), func(context.Context) error {
			t.Error("runs without the lock")
			return nil
		})
		wantErr(t, err, errLinkDown)
	})
}

// The caller's context ends while the function runs. The function's context must end too, and Do
// must still release the lock.
func TestDoUnlocksAfterItsContextEnded(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := newMutex(t, b, nil).Do(ctx, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if err != context.DeadlineExceeded {
			t.Errorf("Do = %v; want %v", err, context.DeadlineExceeded)
		}
		wantKeyFree(t, b)
	})
}

// The caller of Do has no handle with which to repeat the Unlock, so the session repeats it.
func TestDoRepeatsAReleaseThatFailed(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(context.Context, backend.Lease) error { return errLinkDown })
		var told reportLog
		m := newMutex(t, n, &mutex.Options{Report: told.report})
		wantNoErr(t, m.Do(t.Context(), doNothing))
		told.want(t, "link down")
		time.Sleep(100 * ms)
		n.OnRelease(nil)
		time.Sleep(time.Second)
		wantKeyFree(t, n.Inner)
		if err := m.Session().Close(t.Context()); err != nil || m.Session().LocalLocks() != 0 {
			t.Errorf("Close = %v, and %d local locks are left", err, m.Session().LocalLocks())
		}
	})
}
