package mutex_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// recoverError calls f, and returns the error with which it panics, or nil.
func recoverError(f func()) (err error) {
	defer func() { err, _ = recover().(error) }()
	f()
	return nil
}

func TestLockerPanicsOnlyOnMisuse(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newMutex(t, b, nil)
		l := mutex.Locker(t.Context(), m)
		wantErr(t, recoverError(l.Unlock), mutex.ErrNotLocked)
		l.Lock()
		if l.TryLock() {
			t.Error("locked twice")
		}
		l.Unlock()
		if !l.TryLock() {
			t.Error("not free after Unlock")
		}
		l.Unlock()
		bad := mutex.Locker(t.Context(), m.Session().Mutex(""))
		wantInvalid(t, recoverError(bad.Lock), "Key")
		wantInvalid(t, recoverError(func() { bad.TryLock() }), "Key")
		if err := m.Session().Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantErr(t, recoverError(l.Lock), mutex.ErrClosed)
		wantErr(t, recoverError(func() { l.TryLock() }), mutex.ErrClosed)
	})
}

func TestLockerOnAClosedSessionGivesTheProgramFiveSecondsToExit(t *testing.T) {
	type wrapped struct{ mutex.Mutex }
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if l.Key == "refused" {
				return backend.Lease{}, errors.New("wrong password")
			}
			return n.Inner.Acquire(ctx, l)
		})
		other := newSession(t, n.Inner, nil)
		defer other.Close(t.Context())
		wantNoErr(t, other.Mutex("held elsewhere").Lock(t.Context()))
		s := newSession(t, n, &mutex.Options{Report: func(string, error) {}})
		ctx, cancel := context.WithCancel(t.Context())
		writer, reader := mutex.Locker(ctx, s.Mutex("held here")), mutex.RWLocker(ctx, s.RWMutex("read"))
		writer.Lock()
		reader.RLock()

		var all sync.WaitGroup
		exitBy := time.Now().Add(2*time.Second + 5*time.Second) // Close begins after a second, and takes one
		wantPanicAtExit := func(name string, lock func()) {
			all.Go(func() {
				if err := recoverError(lock); err == nil || !time.Now().Equal(exitBy) {
					t.Errorf("%s: got the panic %v at %v, want a panic at %v", name, err, time.Now(), exitBy)
				}
			})
		}
		for _, key := range []string{"held elsewhere", "held here", "read", "refused"} {
			wantPanicAtExit(key, mutex.Locker(ctx, s.Mutex(key)).Lock)
		}
		time.Sleep(time.Second)

		closedAt := time.Now()
		wantNoErr(t, s.Close(t.Context()))
		cancel()
		wantPanicAtExit("Lock", mutex.Locker(ctx, s.Mutex("free")).Lock)
		wantPanicAtExit("Lock of another Mutex", mutex.Locker(ctx, wrapped{s.Mutex("free")}).Lock)
		wantPanicAtExit("TryLock", func() { writer.TryLock() })
		wantPanicAtExit("RLock", reader.RLock)

		writer.Unlock()
		reader.RUnlock()
		wantErr(t, recoverError(writer.Unlock), mutex.ErrNotLocked)
		wantInvalid(t, recoverError(mutex.Locker(ctx, s.Mutex("")).Lock), "Key")
		wantElapsed(t, closedAt, time.Second)
		all.Wait()
	})
}

func TestLockerCountsTheTimeToExitFromTheEndOfClose(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(neverAnswer)
		s := newSession(t, n, &mutex.Options{Report: func(string, error) {}})
		mu := mutex.Locker(t.Context(), s.Mutex("k"))
		wantNoErr(t, s.Mutex("k").Lock(t.Context()))
		panickedAt := make(chan time.Time, 1)
		go func() {
			wantErr(t, recoverError(mu.Lock), mutex.ErrClosed)
			panickedAt <- time.Now()
		}()

		wantErr(t, s.Close(contextWithin(t, 7*time.Second)), context.DeadlineExceeded)
		closedAt := time.Now()
		if got := (<-panickedAt).Sub(closedAt); got != 5*time.Second {
			t.Errorf("got a panic %v after Close, want 5s", got)
		}
	})
}

func TestLockerPanicsAtOnceWhenOnlyItsContextEnds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		begin := time.Now()
		wantErr(t, recoverError(mutex.Locker(cancelledContext(t), newMutex(t, newDouble(), nil)).Lock), context.Canceled)
		wantElapsed(t, begin, 0)
	})
}

func TestLockerKeepsRetryingDuringAnOutage(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		down := func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown }
		n.OnAcquire(down)
		var told []error
		m := newMutex(t, n, &mutex.Options{Report: func(_ string, err error) { told = append(told, err) }})
		l := mutex.Locker(t.Context(), m)
		if l.TryLock() {
			t.Error("locked without a server")
		}
		told = nil
		begin := time.Now()
		time.AfterFunc(time.Minute, func() { n.OnAcquire(nil) })
		l.Lock()
		if d := time.Since(begin); d < time.Minute || d > 61*time.Second {
			t.Errorf("locked after %v; want a minute", d)
		}
		if got := len(n.Calls("acquire")); got > 1000 {
			t.Errorf("%d attempts in a minute", got)
		}
		if len(told) != 1 || !errors.Is(told[0], errLinkDown) {
			t.Errorf("reported %v; want %v, once", told, errLinkDown)
		}
		l.Unlock()

		n.OnAcquire(down)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantErr(t, recoverError(mutex.Locker(ctx, m).Lock), errLinkDown)
		if ctx.Err() == nil {
			t.Error("panicked before its context ended")
		}
	})
}

func TestLockerReportsALostOrUnconfirmedUnlock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var got []error
		l := mutex.Locker(t.Context(), newMutex(t, n, &mutex.Options{
			RenewEvery:    -1,
			NoPanicOnLoss: true,
			Report: func(key string, err error) {
				if key != "k" || strings.Contains(err.Error(), n.Calls("acquire")[0].Lease.Owner) {
					t.Errorf("reported %q: %v", key, err)
				}
				got = append(got, err)
			},
		}))
		l.Lock()
		time.Sleep(time.Minute)
		l.Unlock()
		synctest.Wait()
		l.Lock()
		n.OnRelease(func(context.Context, backend.Lease) error { return errLinkDown })
		l.Unlock()
		if len(got) != 2 || !errors.Is(got[0], mutex.ErrLost) || !errors.Is(got[1], errLinkDown) {
			t.Errorf("reported %v; want ErrLost and %v", got, errLinkDown)
		}
		time.Sleep(time.Minute) // let the retries of the release end, which takes a TTL
	})
}

func TestCondOverALockerWakesThisProcess(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		c := sync.NewCond(mutex.Locker(t.Context(), newMutex(t, memory.New(nil), nil)))
		ready, seen := false, 0
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				c.L.Lock()
				defer c.L.Unlock()
				for !ready {
					c.Wait()
				}
				seen++
			})
		}
		time.Sleep(time.Minute)
		c.L.Lock()
		ready = true
		c.Broadcast()
		c.L.Unlock()
		wg.Wait()
		if seen != 10 {
			t.Errorf("%d were woken; want 10", seen)
		}
	})
}

// The caller can't repeat the Unlock of a Locker, so the session does. One lost connection must not
// keep the key locked for a whole term.
func TestLockerRepeatsAReleaseThatFailed(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(context.Context, backend.Lease) error {
			n.OnRelease(nil)
			return errLinkDown
		})
		mu := mutex.Locker(t.Context(), newMutex(t, n, &mutex.Options{Report: func(string, error) {}}))
		mu.Lock()
		begin := time.Now()
		mu.Unlock()
		mu.Lock()
		if waited := time.Since(begin); waited > time.Second {
			t.Errorf("the next Lock waited %v", waited)
		}
		mu.Unlock()
	})
}

// A Locker does not pass ErrHeld to Options.Report, even if the retries of Options.Wait run out.
func TestLockerDoesNotReportContention(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		other := newMutex(t, n, nil)
		if err := other.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Minute, func() { other.Unlock(context.Background()) })
		mu := mutex.Locker(t.Context(), newMutex(t, n, &mutex.Options{
			Wait:   retry.Limit(retry.Constant(10*ms), 3),
			Report: func(_ string, err error) { t.Errorf("reported %v", err) },
		}))
		mu.Lock()
		defer mu.Unlock()
	})
}

func TestLockerReportsALossImmediatelyAndOnlyOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{MaxHold: time.Minute, Report: told.report})
		l := mutex.Locker(t.Context(), m)
		for _, lock := range []func(){l.Lock, func() { l.TryLock() }} {
			lock()
			time.Sleep(time.Minute)
			told.want(t, "max_hold")
			l.Unlock()
			told.want(t)
		}

		l.Lock()
		thief := stealKey(t, n.Inner, n.Calls("acquire")[2].Lease.Owner)
		l.Unlock() // only the release finds this loss
		told.want(t, "lease lost")
		wantNoErr(t, n.Inner.Release(t.Context(), thief))

		wantNoErr(t, m.Lock(t.Context()))
		time.Sleep(time.Minute)
		told.want(t, "max_hold")
		l.Unlock()
		told.want(t)

		// The loss of a plain Lock is not reported if the holder watches.
		wantNoErr(t, m.Lock(t.Context()))
		stealKey(t, n.Inner, n.Calls("acquire")[4].Lease.Owner)
		<-m.Current().Lost()
		told.want(t)
		l.Unlock()
		told.want(t)
	})
}

func TestLockerOfAReaderReportsALossOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		s := newSession(t, newDouble(), &mutex.Options{MaxHold: time.Minute, Report: told.report})
		l := mutex.RWLocker(t.Context(), s.RWMutex("k"))
		l.RLock()
		time.Sleep(time.Minute)
		told.want(t, "max_hold")
		l.RUnlock()
		told.want(t)
	})
}

type namedServer struct{ backend.Backend }

func (namedServer) Name() string { return "locks-1" }

func TestLockerSaysOnceForWhichServerItWaits(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		beginOutage(n, 10*time.Minute)
		var told []error
		m := newMutex(t, namedServer{n}, &mutex.Options{Report: func(_ string, err error) { told = append(told, err) }})
		l := mutex.Locker(t.Context(), m)
		l.Lock()
		defer l.Unlock()
		const want = "the lock server locks-1 can't be used, and Lock keeps waiting for it: "
		if len(told) != 1 || !strings.HasPrefix(told[0].Error(), want) {
			t.Fatalf("reported %v; want %q, once", told, want)
		}
		wantErr(t, told[0], backend.ErrUnavailable)
	})
}

func TestLockerDoesNotBlameTheServerForAClosedClient(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{}, backend.ClientClosed(errors.New("closed"))
		})
		time.AfterFunc(time.Minute, func() { n.OnAcquire(nil) })
		var told []error
		m := newMutex(t, namedServer{n}, &mutex.Options{Report: func(_ string, err error) { told = append(told, err) }})
		l := mutex.Locker(t.Context(), m)
		l.Lock()
		defer l.Unlock()
		const want = "the program has closed the backend or its client before the session, and Lock keeps waiting: "
		if len(told) != 1 || !strings.HasPrefix(told[0].Error(), want) {
			t.Fatalf("reported %v; want %q, once", told, want)
		}
		wantErr(t, told[0], backend.ErrClientClosed)
	})
}
