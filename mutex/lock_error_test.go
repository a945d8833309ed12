package mutex_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// The sentinel errors that each outcome matches must never change.
func TestLockErrorsMatchOnlyTheirSentinels(t *testing.T) {
	all := map[string]error{
		"held": mutex.ErrHeld, "lost": mutex.ErrLost, "not locked": mutex.ErrNotLocked,
		"closed": mutex.ErrClosed, "link": errLinkDown, "canceled": context.Canceled, "deadline": context.DeadlineExceeded,
	}
	within := func(t *testing.T, d time.Duration) context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		t.Cleanup(cancel)
		return ctx
	}
	for _, c := range []struct {
		name string
		lock func(t *testing.T, n *backendtest.Double) error
		want string // the names of the errors that the result matches
	}{
		{"held", func(t *testing.T, n *backendtest.Double) error {
			mustHold(t, newMutex(t, n.Inner, nil))
			return newMutex(t, n, nil).TryLock(t.Context())
		}, "held"},
		{"held in this session", func(t *testing.T, n *backendtest.Double) error {
			m := newMutex(t, n, nil)
			mustHold(t, m)
			return m.TryLock(t.Context())
		}, "held"},
		{"the policy says stop", func(t *testing.T, n *backendtest.Double) error {
			mustHold(t, newMutex(t, n.Inner, nil))
			return newMutex(t, n, &mutex.Options{Wait: retry.Limit(retry.Constant(ms), 3)}).Lock(t.Context())
		}, "held"},
		{"cancelled while another holds it", func(t *testing.T, n *backendtest.Double) error {
			mustHold(t, newMutex(t, n.Inner, nil))
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, cancel)
			return newMutex(t, n, nil).Lock(ctx)
		}, "canceled held"},
		{"too late while another holds it", func(t *testing.T, n *backendtest.Double) error {
			mustHold(t, newMutex(t, n.Inner, nil))
			return newMutex(t, n, nil).Lock(within(t, time.Second))
		}, "deadline held"},
		{"too late while this session holds it", func(t *testing.T, n *backendtest.Double) error {
			m := newMutex(t, n, nil)
			mustHold(t, m)
			return m.Lock(within(t, time.Second))
		}, "deadline held"},
		{"too late while nobody answers", func(t *testing.T, n *backendtest.Double) error {
			n.OnAcquire(silentAcquire)
			return newMutex(t, n, nil).Lock(within(t, time.Second))
		}, "deadline"},
		{"a dead context", func(t *testing.T, n *backendtest.Double) error { return newMutex(t, n, nil).Lock(cancelledContext(t)) }, "canceled"},
		{"the link is down", func(t *testing.T, n *backendtest.Double) error {
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown })
			return newMutex(t, n, nil).Lock(t.Context())
		}, "link"},
		{"a deadline of the backend's own", func(t *testing.T, n *backendtest.Double) error {
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
				return backend.Lease{}, fmt.Errorf("%w: %w", errLinkDown, context.DeadlineExceeded)
			})
			return newMutex(t, n, nil).Lock(t.Context())
		}, "link"},
		{"granted too late", func(t *testing.T, n *backendtest.Double) error {
			n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				defer time.Sleep(time.Minute)
				return n.Inner.Acquire(ctx, l)
			})
			return newMutex(t, n, nil).Lock(t.Context())
		}, ""},
		{"closed", func(t *testing.T, n *backendtest.Double) error {
			m := newMutex(t, n, nil)
			m.Session().Close(t.Context())
			return m.Lock(t.Context())
		}, "closed"},
		{"closed meanwhile", func(t *testing.T, n *backendtest.Double) error {
			mustHold(t, newMutex(t, n.Inner, nil))
			m := newMutex(t, n, nil)
			time.AfterFunc(time.Second, func() { m.Session().Close(t.Context()) })
			return m.Lock(t.Context())
		}, "closed held"},
		{"not a key", func(t *testing.T, n *backendtest.Double) error {
			s, err := mutex.NewSession(n, nil)
			if err != nil {
				t.Fatal(err)
			}
			return s.Mutex("").Lock(t.Context())
		}, "invalid"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				err := c.lock(t, newDouble())
				for name, target := range all {
					if errors.Is(err, target) != strings.Contains(c.want, name) {
						t.Errorf("Lock = %v; is it %q: %v", err, name, errors.Is(err, target))
					}
				}
				var invalid *backend.InvalidError
				if errors.As(err, &invalid) != (c.want == "invalid") || err == nil || !strings.Contains(err.Error(), "k") && invalid == nil {
					t.Errorf("Lock = %v; want an error that names the key", err)
				}
				time.Sleep(time.Minute) // let the background releases end
			})
		})
	}
}

// No option can give two attempts the same owner.
func TestNoOptionSetsOwners(t *testing.T) {
	o := reflect.TypeFor[mutex.Options]()
	for i := range o.NumField() {
		if f := o.Field(i); f.Name != "Label" && (strings.Contains(strings.ToLower(f.Name), "owner") || f.Type.Kind() == reflect.String) {
			t.Errorf("Options.%s may set an owner", f.Name)
		}
	}
}

func wantPrefix(t *testing.T, err error, want string) {
	t.Helper()
	if !strings.HasPrefix(fmt.Sprint(err), want) {
		t.Errorf("got %v, want the beginning %s", err, want)
	}
}

func TestErrorOfDoBeginsWithTheLoss(t *testing.T) {
	errOwn := errors.New("disk full")
	const loss = `lost "k": expired: link down`
	for name, c := range map[string]struct {
		result func(context.Context) error
		want   string
	}{
		"nil":              {func(context.Context) error { return nil }, loss},
		"ctx.Err":          {context.Context.Err, loss},
		"the cause":        {context.Cause, loss},
		"the loss's cause": {func(context.Context) error { return errLinkDown }, loss},
		"its own error":    {func(context.Context) error { return errOwn }, loss + "; disk full"},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
				s := newSession(t, n, nil)
				defer s.Close(t.Context())
				var returned error
				err := s.Mutex("k").Do(t.Context(), func(ctx context.Context) error {
					<-ctx.Done()
					returned = c.result(ctx)
					return returned
				})
				wantErr(t, err, mutex.ErrLost, cmp.Or(returned, errLinkDown))
				if err.Error() != c.want {
					t.Errorf("got %v, want %s", err, c.want)
				}
				if err := s.Mutex("other").Do(t.Context(), func(context.Context) error { return errOwn }); err != errOwn {
					t.Errorf("without a loss got %v, want the function's error as it is", err)
				}
			})
		})
	}
}

func TestLossComesBeforeAFailedReleaseAndACancellation(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, &mutex.Options{Report: func(string, error) {}})
		defer s.Close(t.Context())
		ctx, cancel := context.WithCancel(t.Context())
		err := s.Mutex("k").Lead(ctx, func(ctx context.Context) error {
			deleteKey(t, n, "k")
			<-ctx.Done()
			cancel()
			return nil
		})
		wantErr(t, err, mutex.ErrLost, context.Canceled)
		wantPrefix(t, err, `lost "k": `)

		n.OnRelease(func(_ context.Context, l backend.Lease) error {
			return map[string]error{"a": errLinkDown, "b": backend.ErrLost}[l.Key]
		})
		defer n.OnRelease(nil)
		err = s.All("a", "b").Do(t.Context(), func(context.Context, *mutex.Holds) error { return nil })
		wantErr(t, err, mutex.ErrLost, errLinkDown)
		wantPrefix(t, err, `lost "b": `)
	})
}

// Once an unanswered Acquire is too old to be repeated, Lock has to release it, and that fails too.
func TestErrorBeginsWithTheCallUnderAnyLayer(t *testing.T) {
	wordy := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		if err != nil {
			err = fmt.Errorf("audit: %w", err)
		}
		return reply, err
	}})
	for name, c := range map[string]struct {
		layers               []backend.Middleware
		wantLock, wantUnlock string
	}{
		"no layer": {nil, `acquire "k" on db: unavailable: link down`, `release "k" on db: unavailable: link down`},
		"a layer":  {[]backend.Middleware{wordy}, `acquire "k": audit: db: unavailable: link down`, `unlock "k": audit: db: unavailable: link down`},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				s := newSession(t, backend.Wrap(n, c.layers...), nil)
				defer s.Close(t.Context())
				h := mustHold(t, s.Mutex("k"))
				failedRelease := &backend.Error{Op: "release", Key: "k", Node: "db", Err: backend.Unavailable(errLinkDown)}
				n.OnRelease(func(context.Context, backend.Lease) error { return failedRelease })
				defer n.OnRelease(nil)
				n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
					return backend.Lease{}, backend.Unavailable(errLinkDown)
				})

				wantPrefix(t, h.Unlock(t.Context()), c.wantUnlock)
				err := s.Mutex("k").Lock(t.Context())
				wantPrefix(t, err, c.wantLock)
				wantErr(t, err, failedRelease, backend.ErrUnavailable)
				if call, _ := errors.AsType[*backend.Error](err); call == nil || call.Node != "db" {
					t.Errorf("errors.As finds %v, want the error of the node", call)
				}
			})
		})
	}
}

func TestLockThatGetsItsTurnJustBeforeItsDeadlineNamesTheOutage(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			if !sleep.For(ctx, 5*ms) {
				return backend.Lease{}, ctx.Err()
			}
			return backend.Lease{}, backend.Unavailable(errLinkDown)
		})
		s := newSession(t, n, nil)
		defer s.Close(t.Context())
		go s.Mutex("k").Lock(contextWithin(t, 2*time.Second))
		time.Sleep(ms)
		err := s.Mutex("k").Lock(contextWithin(t, 2*time.Second))
		wantErr(t, err, context.DeadlineExceeded, backend.ErrUnavailable)
		wantPrefix(t, err, `lock "k": context deadline exceeded: unavailable: link down`)
	})
}
