package mutex_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

type lockedFunc = func(context.Context) error

// forEachCallWithAFunction runs test in a bubble for each call that takes a function. run makes
// that call, which locks the key "k" or the slot "k#0".
func forEachCallWithAFunction(t *testing.T, test func(t *testing.T, run func(*mutex.Session, lockedFunc) error)) {
	ctx := context.Background()
	for name, run := range map[string]func(*mutex.Session, lockedFunc) error{
		"Do":        func(s *mutex.Session, f lockedFunc) error { return s.Mutex("k").Do(ctx, f) },
		"TryDo":     func(s *mutex.Session, f lockedFunc) error { return s.Mutex("k").TryDo(ctx, f) },
		"Lead":      func(s *mutex.Session, f lockedFunc) error { return s.Mutex("k").Lead(ctx, f) },
		"RDo":       func(s *mutex.Session, f lockedFunc) error { return s.RWMutex("k").RDo(ctx, f) },
		"Semaphore": func(s *mutex.Session, f lockedFunc) error { return s.Semaphore("k", 2).Do(ctx, 2, f) },
		"All": func(s *mutex.Session, f lockedFunc) error {
			return s.All("j", "k").Do(ctx, func(ctx context.Context, _ *mutex.Holds) error { return f(ctx) })
		},
	} {
		t.Run(name, func(t *testing.T) { runInBubble(t, func(t *testing.T) { test(t, run) }) })
	}
}

var errDeclined = errors.New("card declined")

func TestFailedReleaseIsReportedAndDoesNotChangeTheResult(t *testing.T) {
	for _, result := range []error{nil, errDeclined} {
		forEachCallWithAFunction(t, func(t *testing.T, run func(*mutex.Session, lockedFunc) error) {
			var told reportLog
			store := mutextest.New(t)
			err := run(store.Session(&mutex.Options{Report: told.report}), func(context.Context) error {
				time.AfterFunc(2*time.Second, store.Down())
				return result
			})
			if err != result {
				t.Errorf("got %v, want %v", err, result)
			}
			told.want(t, "the test has stopped the store")
			time.Sleep(3 * time.Second)
			wantKeysFree(t, store.Backend(), "k", "k#0")
		})
	}
}

func TestFunctionThatEndsWithinASecondOfCloseKeepsItsLockAndItsResult(t *testing.T) {
	for _, result := range []error{nil, errDeclined, context.Canceled} {
		forEachCallWithAFunction(t, func(t *testing.T, run func(*mutex.Session, lockedFunc) error) {
			var told reportLog
			b := memory.New(nil)
			s := newSession(t, b, &mutex.Options{Report: told.report})
			closed := make(chan struct{})
			err := run(s, func(ctx context.Context) error {
				go func() {
					defer close(closed)
					wantCloseToTake(t, s, 900*ms)
				}()
				<-ctx.Done()
				time.Sleep(900 * ms)
				wantErr(t, errorOf(newSession(t, b, nil).All("k", "k#0").TryHold(t.Context())), mutex.ErrHeld)
				return result
			})
			<-closed
			toldOfClose := errors.Is(err, mutex.ErrClosed) || errors.Is(err, mutex.ErrLost)
			if result == context.Canceled && !toldOfClose || result != context.Canceled && err != result {
				t.Errorf("the function returned %v, and the call %v", result, err)
			}
			wantKeysFree(t, b, "k", "k#0")
			told.want(t)
		})
	}
}

func TestCloseLeavesTheLeaseOfARunningFunctionToExpire(t *testing.T) {
	forEachCallWithAFunction(t, func(t *testing.T, run func(*mutex.Session, lockedFunc) error) {
		b := memory.New(nil)
		s := newSession(t, b, nil)
		err := run(s, func(context.Context) error {
			wantCloseToTake(t, s, time.Second)
			time.Sleep(8 * time.Second)
			wantErr(t, errorOf(newSession(t, b, nil).All("k", "k#0").TryHold(t.Context())), mutex.ErrHeld)
			time.Sleep(2 * time.Second)
			wantKeysFree(t, b, "k", "k#0")
			return nil
		})
		if !errors.Is(err, mutex.ErrLost) && !errors.Is(err, mutex.ErrClosed) {
			t.Errorf("got %v, want a loss or a closed session", err)
		}
	})
}

func TestCloseDoesNotWaitForTheReleaseOfAFunctionThatHasReturned(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(neverAnswer)
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if l.Key == "frozen" {
				return neverAnswer(ctx, l)
			}
			return n.Inner.Release(ctx, l)
		})
		s := newSession(t, n, &mutex.Options{Report: new(reportLog).report})
		wantNoErr(t, s.Mutex("frozen").Do(t.Context(), func(context.Context) error {
			time.Sleep(4 * time.Second) // a renewal is in flight now
			mustHold(t, s.Mutex("k"))
			time.AfterFunc(100*ms, func() { _ = s.Close(timeoutContext(t, 0)) })
			time.AfterFunc(200*ms, func() { wantKeysFree(t, n.Inner, "k") })
			return nil
		}))
	})
}

// closingObserver closes a session as soon as a hold has begun.
type closingObserver struct {
	backend.Backend
	close func()
}

func (o *closingObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if e.Op == mutex.OpAcquired {
		go o.close()
		time.Sleep(ms)
	}
	return ctx, nil
}

// Other hosts have been refused, and MinHold keeps refusing them.
func TestJobRunsIfCloseBeginsJustAfterItsGrant(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := &closingObserver{Backend: memory.New(nil)}
		s := newSession(t, b, &mutex.Options{MinHold: time.Second})
		b.close = func() { wantNoErr(t, s.Close(context.Background())) }
		wantErr(t, s.Mutex("k").TryDo(t.Context(), func(ctx context.Context) error {
			wantErr(t, ctx.Err(), context.Canceled)
			return errDeclined
		}), errDeclined)
		time.Sleep(time.Minute)
	})
}

func TestLeadReturnsItsFunctionsErrorIfTheSessionClosesDuringItsQuestion(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, memoryWithSlowOp(backend.OpRenew, 100*ms), nil)
		begin := time.Now()
		wantErr(t, s.Mutex("k").Lead(t.Context(), func(context.Context) error {
			time.AfterFunc(50*ms, func() { wantNoErr(t, s.Close(context.Background())) })
			return errDeclined
		}), errDeclined)
		wantElapsed(t, begin, 100*ms)
	})
}
