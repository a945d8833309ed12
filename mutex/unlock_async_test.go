package mutex_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// withReleaseDelay puts a layer over b in which each release takes d to arrive.
func withReleaseDelay(d time.Duration, b backend.Backend) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRelease {
			time.Sleep(d)
		}
		return c.Next(ctx)
	}})(b)
}

func TestAsyncUnlockReturnsAtOnceAndCloseWaits(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := memory.New(nil), time.Now()
		s := newSession(t, withReleaseDelay(time.Second, b), &mutex.Options{AsyncUnlock: true})
		ctx, cancel := context.WithCancel(t.Context())
		h := mustHold(t, s.Mutex("k"))
		wantNoErr(t, h.Unlock(ctx))
		wantNoErr(t, h.Unlock(ctx))
		wantNoErr(t, s.Mutex("do").Do(ctx, doNothing))
		cancel()
		wantElapsed(t, begin, 0)
		wantNoErr(t, s.Close(t.Context()))
		wantElapsed(t, begin, time.Second)
		wantKeysFree(t, b, "k", "do")
	})
}

func TestSessionCanRelockImmediatelyAfterAsyncUnlock(t *testing.T) {
	type unlocker interface{ Unlock(context.Context) error }
	for name, try := range map[string]func(context.Context, *mutex.Session) (unlocker, error){
		"mutex": func(ctx context.Context, s *mutex.Session) (unlocker, error) { return s.Mutex("k").TryHold(ctx) },
		"group": func(ctx context.Context, s *mutex.Session) (unlocker, error) {
			return s.All("a", "b", "c").TryHold(ctx)
		},
		"semaphore": func(ctx context.Context, s *mutex.Session) (unlocker, error) {
			return s.Semaphore("s", 2).TryAcquire(ctx, 2)
		},
		"probed": func(ctx context.Context, s *mutex.Session) (unlocker, error) {
			return s.Semaphore("s", 40).TryAcquire(ctx, 40)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				s := newSession(t, withReleaseDelay(10*ms, memory.New(nil)), &mutex.Options{AsyncUnlock: true})
				for i := range 5 {
					h, err := try(t.Context(), s)
					if err != nil {
						t.Errorf("try %d: %v", i+1, err)
						break
					}
					begin := time.Now()
					wantNoErr(t, h.Unlock(t.Context()))
					wantElapsed(t, begin, 0)
				}
				wantNoErr(t, s.Close(t.Context()))
			})
		})
	}
}

func TestAsyncUnlockReportsWhatItCannotReturn(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{AsyncUnlock: true, MaxHold: time.Minute, Report: told.report})
		h := mustHold(t, m)
		time.Sleep(time.Minute)
		told.want(t, "max_hold")
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
		told.want(t)

		h = mustHold(t, m)
		thief := stealKey(t, n.Inner, n.Calls("acquire")[1].Lease.Owner)
		wantNoErr(t, h.Unlock(t.Context()))
		told.want(t, "lease lost")
		wantNoErr(t, n.Inner.Release(t.Context(), thief))

		fail := func(context.Context, backend.Lease) error { return errLinkDown }
		n.OnRelease(fail)
		wantNoErr(t, m.Do(t.Context(), doNothing))
		wantErr(t, m.TryLock(t.Context()), errLinkDown) // the error must not be ErrHeld
		n.OnRelease(nil)
		wantNoErr(t, m.TryLock(t.Context()))
		time.Sleep(time.Second)
		told.want(t)

		n.OnRelease(fail)
		wantNoErr(t, m.Unlock(t.Context()))
		time.Sleep(time.Minute)
		told.want(t, "the release after Unlock has failed")
	})
}

func TestAsyncUnlockWaitsIfTooManyReleasesAreUnderWay(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, withReleaseDelay(time.Second, memory.New(nil)), &mutex.Options{AsyncUnlock: true})
		// The second round shows that finished releases no longer count against the limit of 256.
		for range 2 {
			begin := time.Now()
			for i := range 256 {
				wantNoErr(t, s.Mutex(fmt.Sprint(i)).Do(t.Context(), doNothing))
			}
			wantElapsed(t, begin, 0)
			wantNoErr(t, s.Mutex("k").Do(t.Context(), doNothing))
			wantElapsed(t, begin, time.Second)
			synctest.Wait()
		}
	})
}

func TestAsyncUnlockDoesNotApplyToMinHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := memory.New(nil), time.Now()
		m := newMutex(t, withReleaseDelay(time.Second, b), &mutex.Options{AsyncUnlock: true, MinHold: ms})
		wantNoErr(t, m.Do(t.Context(), func(context.Context) error { time.Sleep(2 * ms); return nil }))
		wantElapsed(t, begin, time.Second+2*ms)
		wantKeyFree(t, b)
	})
}

func TestSessionWithAsyncUnlockCanRelockDuringADelayedRelease(t *testing.T) {
	for name, c := range map[string]struct {
		options    mutex.Options
		job, pause time.Duration
	}{
		"Linger ends":       {options: mutex.Options{Linger: 5 * ms}, job: 0, pause: 6 * ms},
		"MinHold ends":      {options: mutex.Options{MinHold: time.Second}, job: 0, pause: time.Second + ms},
		"the hold was lost": {options: mutex.Options{MaxHold: 15 * time.Second}, job: 15 * time.Second, pause: 0},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				c.options.AsyncUnlock = true
				s := newSession(t, withReleaseDelay(10*ms, memory.New(nil)), &c.options)
				h := mustHold(t, s.Mutex("k"))
				time.Sleep(c.job)
				_ = h.Unlock(t.Context())
				time.Sleep(c.pause)
				wantNoErr(t, s.Mutex("k").TryDo(t.Context(), doNothing))
				wantNoErr(t, s.Close(t.Context()))
			})
		})
	}
}

// On a backend without a queue, other processes can get the key only while the session pauses after
// its release. So the session must still pause with AsyncUnlock.
func TestAsyncUnlockLetsOthersGoFirstAfterHandOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		s := newSession(t, withReleaseDelay(10*ms, b), &mutex.Options{AsyncUnlock: true})
		h := mustHold(t, s.Mutex("k"))
		var next sync.WaitGroup
		next.Go(func() {
			wantNoErr(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { time.Sleep(ms); return nil }))
		})
		time.Sleep(30 * ms)
		wantNoErr(t, h.Unlock(t.Context()))
		time.Sleep(10*ms + ms/2)
		wantKeyFree(t, b)
		next.Wait()
		wantNoErr(t, s.Close(t.Context()))
	})
}

// A holder unlocks its slot while TryAcquire probes the slots, and may then take another slot. The
// release is still in flight, so the probe shows the unlocked slot as held. TryAcquire must get
// that slot anyway.
func TestTryAcquireFindsASlotUnlockedAsynchronouslyDuringItsProbe(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		var own *mutex.Holds
		unlocksDuringLook := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if c.Op == backend.OpProbe && own != nil {
				wantNoErr(t, own.Unlock(ctx))
			}
			return c.Next(ctx)
		}})
		s := newSession(t, unlocksDuringLook(withReleaseDelay(10*ms, b)), &mutex.Options{AsyncUnlock: true})
		_, err := newSession(t, b, nil).Semaphore("s", 2).Acquire(t.Context(), 1)
		wantNoErr(t, err)
		own, err = s.Semaphore("s", 2).Acquire(t.Context(), 1)
		wantNoErr(t, err)
		_, err = s.Semaphore("s", 2).TryAcquire(t.Context(), 1)
		wantNoErr(t, err)
	})
}
