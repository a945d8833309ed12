package mutex_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func timeoutContext(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// After an outage of 40 s, the server answers a request. That must reset Options.Patience for the
// next outage.
func TestServerAnswerResetsPatience(t *testing.T) {
	for name, answer := range map[string]func(*testing.T, *mutex.Session){
		"ErrHeld":   func(t *testing.T, s *mutex.Session) { wantErr(t, s.Mutex("busy").TryLock(t.Context()), mutex.ErrHeld) },
		"a grant":   func(t *testing.T, s *mutex.Session) { wantNoErr(t, s.Mutex("free").Do(t.Context(), doNothing)) },
		"a renewal": func(*testing.T, *mutex.Session) { time.Sleep(2 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				s := newSession(t, n, &mutex.Options{TTL: 2 * time.Minute})
				mustHold(t, newMutexForKey(t, n.Inner, "busy"))
				if name == "a renewal" {
					// This hold's renewal is due within 40 s, and is retried until it succeeds.
					mustHold(t, s.Mutex("renewed"))
				}
				beginOutage(n, 40*time.Second+ms)
				wantErr(t, s.Mutex("k").Lock(timeoutContext(t, 40*time.Second)), backend.ErrUnavailable)
				time.Sleep(2 * ms)
				answer(t, s)
				if name == "a renewal" {
					time.Sleep(10 * time.Second)
				}
				beginOutage(n, 30*time.Second)
				wantNoErr(t, s.Mutex("k").Lock(t.Context()))
			})
		})
	}
}

func TestConcurrentTryDoReportsAnOutageInsteadOfErrHeld(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		beginOutage(n, 10*time.Second)
		m, first := newMutex(t, n, nil), make(chan error)
		go func() { first <- m.TryDo(t.Context(), doNothing) }()
		time.Sleep(time.Second)
		if err := m.TryDo(t.Context(), doNothing); errors.Is(err, mutex.ErrHeld) || !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v; want the outage", err)
		}
		wantNoErr(t, <-first)
	})
}

func TestTimeWithoutCallsDoesNotUseUpPatience(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{Patience: 15 * time.Second})
		beginOutage(n, time.Second)
		wantErr(t, m.Lock(timeoutContext(t, 100*ms)), backend.ErrUnavailable)
		time.Sleep(14 * time.Second)
		beginOutage(n, 10*time.Second)
		wantNoErr(t, m.Lock(t.Context()))
	})
}

// The deadline cuts off a call. The caller and the goroutine that waits behind it both get the
// server's earlier error.
func TestErrorAtTheDeadlineSaysWhatTheServerSaid(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var calls atomic.Int32
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if calls.Add(1) == 1 {
				return backend.Lease{}, unavailableError(backend.Error{Unsent: true})
			}
			return silentAcquire(ctx, l)
		})
		m, errs := newMutex(t, n, nil), make(chan error)
		go func() { errs <- m.Lock(timeoutContext(t, 2*time.Second)) }()
		time.Sleep(ms)
		for _, err := range []error{m.Lock(timeoutContext(t, time.Second)), <-errs} {
			wantErr(t, err, context.DeadlineExceeded, backend.ErrUnavailable, errLinkDown)
			if errors.Is(err, mutex.ErrHeld) {
				t.Errorf("nobody holds the lock, but: %v", err)
			}
		}
	})
}

// A server is frozen for longer than the TTL. When it wakes, it grants the stale request in its
// socket for a whole TTL. That lease must not make TryDo fail with ErrHeld.
func TestTryDoIsNotRefusedByItsOwnOldRequest(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		first := true
		n.OnRequest(func(_ context.Context, c backendtest.Call) error {
			unsent := !first
			first = false
			return unavailableError(backend.Error{Unsent: unsent})
		})
		time.AfterFunc(20*time.Second, func() {
			old := n.Calls(backendtest.Acquire)[0].Lease
			old.Start = time.Now()
			_, err := n.Inner.Acquire(t.Context(), old)
			wantNoErr(t, err)
			n.OnRequest(nil)
		})
		wantNoErr(t, newMutex(t, n, nil).TryDo(t.Context(), doNothing))
	})
}

func TestOnlyTryDoPollsOftenDuringAnOutageOfKnownLength(t *testing.T) {
	const length = 31 * time.Second
	noWork := func(context.Context) error { return nil }
	for name, c := range map[string]struct {
		run                      func(context.Context, *mutex.Session) error
		minAttempts, maxAttempts int
	}{
		"Do": {run: func(ctx context.Context, s *mutex.Session) error { return s.Mutex("k").Do(ctx, noWork) }, minAttempts: 17, maxAttempts: 17},
		"Semaphore": {
			run:         func(ctx context.Context, s *mutex.Session) error { return s.Semaphore("k", 1).Do(ctx, 1, noWork) },
			minAttempts: 17, maxAttempts: 17,
		},
		"TryDo": {run: func(ctx context.Context, s *mutex.Session) error { return s.Mutex("k").TryDo(ctx, noWork) }, minAttempts: 32, maxAttempts: 200},
	} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			end := time.Now().Add(length)
			n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				if left := time.Until(end); left > 0 {
					return backend.Lease{}, &backend.Error{Op: "acquire", Key: l.Key, Err: backend.ErrUnavailable, For: left, Unsent: true}
				}
				return n.Inner.Acquire(ctx, l)
			})
			wantNoErr(t, c.run(t.Context(), newSession(t, n, nil)))
			attempts, late := len(n.Calls("acquire")), time.Since(end)
			if attempts < c.minAttempts || attempts > c.maxAttempts || late > 20*ms {
				t.Errorf("%s: got %d attempts and the lock %v late, want %d to %d and 20 ms", name, attempts, late, c.minAttempts, c.maxAttempts)
			}
		})
	}
}

// lateTimerContext ends 10 ms after the deadline that it reports.
type lateTimerContext struct{ context.Context }

func (c lateTimerContext) Deadline() (time.Time, bool) {
	end, ok := c.Context.Deadline()
	return end.Add(-10 * ms), ok
}

func TestLockThatFailsJustAfterItsDeadlineSaysSo(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, &backend.Error{Err: backend.ErrUnavailable, Unsent: true}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
		defer cancel()
		wantErr(t, newMutex(t, n, nil).Lock(lateTimerContext{ctx}), context.DeadlineExceeded, backend.ErrUnavailable)
	})
}

func TestUnsentRequestThatWasPassedOnNeedsNoRelease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, &backend.Error{Err: neverAnswer(ctx, l), Unsent: true}
		})
		m := newMutex(t, n, nil)
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 50*ms)
			wantErr(t, m.Lock(ctx), context.DeadlineExceeded)
			cancel()
		}
		time.Sleep(time.Minute)
		if acquires, releases := len(n.Calls("acquire")), len(n.Calls("release")); acquires == 10 || releases > 0 {
			t.Errorf("got %d acquires and %d releases, want fewer than 10 and none", acquires, releases)
		}
	})
}

func TestLockBacksOffIfAnOutageOutlastsItsLeastLength(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, &backend.Error{Err: backend.ErrUnavailable, For: 10 * ms, Unsent: true}
		})
		wantErr(t, newMutex(t, n, nil).Lock(t.Context()), backend.ErrUnavailable)
		if attempts := len(n.Calls("acquire")); attempts > 200 {
			t.Errorf("got %d attempts, want about two a second", attempts)
		}
	})
}

// redisReply is an error reply, as go-redis has them.
type redisReply string

func (r redisReply) Error() string { return string(r) }
func (redisReply) RedisError()     {}

// A layer that pauses and repeats a call makes each failure slow. So only the error can tell a
// server that restarts from one that may be overloaded.
func TestPausesGrowLongOnlyIfASlowFailureMayBeATimeOut(t *testing.T) {
	socket := func(cause error) error { return backend.Unavailable(&net.OpError{Op: "dial", Net: "tcp", Err: cause}) }
	refused, silent := socket(syscall.ECONNREFUSED), socket(os.ErrDeadlineExceeded)
	hidden := errors.New("no answer within 2s")
	quarantined := &backend.Error{Err: backend.ErrUnavailable, For: time.Minute}
	onNodes := func(errs ...error) error { return &backend.QuorumError{Need: 2, Nodes: errs} }
	for name, c := range map[string]struct {
		err   error
		quick bool
	}{
		"refused":             {err: refused, quick: true},
		"reset":               {err: socket(syscall.ECONNRESET), quick: true},
		"closed":              {err: io.EOF, quick: true},
		"closed within reply": {err: io.ErrUnexpectedEOF, quick: true},
		"reply of Redis":      {err: redisReply("LOADING"), quick: true},
		"time-out":            {err: silent},
		"hidden cause":        {err: hidden},
		"hidden behind HTTP":  {err: &url.Error{Op: "Get", Err: hidden}},
		"closed by client":    {err: socket(net.ErrClosed)},

		"one node refuses, one is held":        {err: onNodes(refused, backend.ErrHeld, nil), quick: true},
		"one node refuses, one is quarantined": {err: onNodes(refused, quarantined, nil), quick: true},
		"two nodes refuse, one is silent":      {err: onNodes(refused, refused, silent), quick: true},
		"one node refuses, one is silent":      {err: onNodes(refused, silent, nil)},
		"two nodes hide their cause":           {err: onNodes(backend.Unavailable(hidden), backend.Unavailable(hidden), nil)},
	} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			back, failedAt := time.Now().Add(10*time.Minute), time.Now()
			var longest time.Duration
			n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				longest = max(longest, time.Since(failedAt))
				if time.Now().After(back) {
					return n.Inner.Acquire(ctx, l)
				}
				time.Sleep(2 * time.Second)
				failedAt = time.Now()
				return backend.Lease{}, backend.Unavailable(c.err)
			})
			wantNoErr(t, newMutex(t, n, &mutex.Options{Patience: time.Hour}).Do(t.Context(), doNothing))
			if short := longest <= time.Second; short != c.quick {
				t.Errorf("%s: the longest pause was %v; want at most a second: %t", name, longest, c.quick)
			}
		})
	}
}
