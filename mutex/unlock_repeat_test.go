package mutex_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// failUnsent is the answer of a store whose connections are refused.
func failUnsent(_ context.Context, l backend.Lease) error {
	return &backend.Error{Op: "release", Key: l.Key, Err: errLinkDown, Unsent: true}
}

// unlockInOutage locks m, and unlocks it while n fails each release. It leaves n failing.
func unlockInOutage(t *testing.T, n *backendtest.Double, m mutex.Mutex) {
	t.Helper()
	wantNoErr(t, m.Lock(t.Context()))
	n.OnRelease(failUnsent)
	wantErr(t, m.Unlock(t.Context()), errLinkDown)
}

func wantReleasesAt(t *testing.T, n *backendtest.Double, begin time.Time, want ...time.Duration) {
	t.Helper()
	var got []time.Duration
	for _, c := range n.Calls("release") {
		got = append(got, c.At.Sub(begin))
	}
	if !slices.Equal(got, want) {
		t.Errorf("releases at %v; want %v", got, want)
	}
}

type unlocker interface{ Unlock(context.Context) error }

func TestSessionRepeatsTheReleaseOfEachKindOfLock(t *testing.T) {
	ctx := context.Background()
	for name, lock := range map[string]func(*mutex.Session) (unlocker, error){
		"Lock":      func(s *mutex.Session) (unlocker, error) { return s.Mutex("k"), s.Mutex("k").Lock(ctx) },
		"Hold":      func(s *mutex.Session) (unlocker, error) { return s.Mutex("k").Hold(ctx) },
		"writer":    func(s *mutex.Session) (unlocker, error) { return s.RWMutex("k").Hold(ctx) },
		"reader":    func(s *mutex.Session) (unlocker, error) { return s.RWMutex("k").RHold(ctx) },
		"group":     func(s *mutex.Session) (unlocker, error) { return s.All("j", "k").Hold(ctx) },
		"semaphore": func(s *mutex.Session) (unlocker, error) { return s.Semaphore("k", 2).Acquire(ctx, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				s := newSession(t, n, &mutex.Options{Report: func(_ string, err error) { t.Errorf("reported: %v", err) }})
				h, err := lock(s)
				if err != nil {
					t.Fatal(err)
				}
				n.OnRelease(failUnsent)
				wantErr(t, h.Unlock(cancelledContext(t)), errLinkDown)
				time.Sleep(3 * time.Second)
				n.OnRelease(nil)
				time.Sleep(time.Second + ms)
				wantKeysFree(t, n.Inner, "j", "k", "k#0", "k#1")
				time.Sleep(defaultValidity)
				if got := s.LocalLocks(); got != 0 {
					t.Errorf("%d local locks are left; want 0", got)
				}
			})
		})
	}
}

func TestFurtherUnlocksOfAHandleDoNotStopTheRepeats(t *testing.T) {
	ctx := context.Background()
	for name, lock := range map[string]func(*mutex.Session) (unlocker, error){
		"Hold":      func(s *mutex.Session) (unlocker, error) { return s.Mutex("k").Hold(ctx) },
		"reader":    func(s *mutex.Session) (unlocker, error) { return s.RWMutex("k").RHold(ctx) },
		"group":     func(s *mutex.Session) (unlocker, error) { return s.All("j", "k").Hold(ctx) },
		"semaphore": func(s *mutex.Session) (unlocker, error) { return s.Semaphore("k", 2).Acquire(ctx, 2) },
	} {
		for fault, answer := range map[string]backendtest.Answer{"refused": failUnsent, "silent": neverAnswer} {
			t.Run(name+", "+fault, func(t *testing.T) {
				runInBubble(t, func(t *testing.T) {
					n := newDouble()
					h, err := lock(newSession(t, n, nil))
					if err != nil {
						t.Fatal(err)
					}
					n.OnRelease(answer)
					unlock := func() {
						if h.Unlock(cancelledContext(t)) == nil {
							t.Error("Unlock = nil; want an error")
						}
					}
					unlock()
					var concurrent sync.WaitGroup
					for range 3 {
						concurrent.Go(unlock)
					}
					concurrent.Wait()
					n.OnRelease(nil)
					time.Sleep(2*time.Second + ms)
					wantKeysFree(t, n.Inner, "j", "k", "k#0", "k#1")
					wantNoErr(t, h.Unlock(t.Context()))
				})
			})
		}
	}
}

// Mutex.Unlock can end the hold from Current too, so a loop around either stops the repeats.
func TestSecondUnlockOfTheCurrentHoldStopsTheRepeats(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n, begin := newDouble(), time.Now()
		m := newMutex(t, n, nil)
		wantNoErr(t, m.Lock(t.Context()))
		h := m.Current()
		n.OnRelease(failUnsent)
		wantErr(t, h.Unlock(t.Context()), errLinkDown)
		wantErr(t, h.Unlock(t.Context()), errLinkDown)
		time.Sleep(time.Minute)
		wantReleasesAt(t, n, begin, 0, 0)
	})
}

func TestSessionRepeatsAReleaseUntilTheLeaseEnds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n, begin := newDouble(), time.Now()
		unlockInOutage(t, n, newMutex(t, n, nil))
		wantElapsed(t, begin, 0)
		time.Sleep(time.Hour)
		wantReleasesAt(t, n, begin, 0, 2000*ms, 4000*ms, 6000*ms, 8000*ms)
	})
}

func TestBubbleMayEndBetweenRepeatedReleases(t *testing.T) {
	runInBubble(t, func(t *testing.T) { // panics if a goroutine is left
		n, begin := newDouble(), time.Now()
		unlockInOutage(t, n, newMutex(t, n, nil))
		time.Sleep(3 * time.Second)
		wantReleasesAt(t, n, begin, 0, 2000*ms)
	})
}

func TestLoopAroundUnlockEndsNoOtherHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		unlockInOutage(t, n, m)
		locked := make(chan error, 1)
		go func() { locked <- m.Lock(t.Context()) }()
		time.Sleep(1900 * ms)
		wantErr(t, m.Unlock(t.Context()), errLinkDown)
		n.OnRelease(nil)
		time.Sleep(5 * time.Second)
		wantNoErr(t, m.Unlock(t.Context()))
		wantNoErr(t, <-locked)
		wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
	})
}

func TestLaterUnlockLearnsTheOutcomeOfTheRepeatedRelease(t *testing.T) {
	mayHaveArrived := func(context.Context, backend.Lease) error { return errLinkDown }
	for name, c := range map[string]struct {
		first backendtest.Answer
		taken bool
		want  error
	}{
		"released":                      {first: failUnsent},
		"taken before any release":      {first: failUnsent, taken: true, want: mutex.ErrLost},
		"taken after an unknown answer": {first: mayHaveArrived, taken: true},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n, begin := newDouble(), time.Now()
				m := newMutex(t, n, nil)
				wantNoErr(t, m.Lock(t.Context()))
				n.OnRelease(c.first)
				wantErr(t, m.Unlock(t.Context()), errLinkDown)
				n.OnRelease(nil)
				if c.taken {
					stealKey(t, n.Inner, n.Calls("acquire")[0].Lease.Owner)
				}
				time.Sleep(5 * time.Second)
				if err := m.Unlock(t.Context()); !errors.Is(err, c.want) {
					t.Errorf("Unlock = %v; want %v", err, c.want)
				}
				wantErr(t, m.Unlock(t.Context()), mutex.ErrNotLocked)
				wantReleasesAt(t, n, begin, 0, 2000*ms)
			})
		})
	}
}

func TestUnlockAndCloseCancelARepeatedRelease(t *testing.T) {
	for name, end := range map[string]func(*mutex.Leased, context.Context) error{
		"Unlock": (*mutex.Leased).Unlock,
		"Close":  func(m *mutex.Leased, ctx context.Context) error { return m.Session().Close(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n, begin := newDouble(), time.Now()
				m := newMutex(t, n, nil)
				unlockInOutage(t, n, m)
				n.OnRelease(neverAnswer)
				time.Sleep(2500 * ms)
				n.OnRelease(nil)
				wantNoErr(t, end(m, t.Context()))
				wantElapsed(t, begin, 2500*ms)
				wantKeyFree(t, n.Inner)
				time.Sleep(time.Minute)
				wantReleasesAt(t, n, begin, 0, 2000*ms, 2500*ms)
			})
		})
	}
}

func TestRepeatedReleaseWaitsForASlowStoreWithTheValuesOfUnlock(t *testing.T) {
	type tenant struct{}
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if ctx.Value(tenant{}) == nil || !sleep.For(ctx, 4*time.Second) {
				return errLinkDown
			}
			return n.Inner.Release(ctx, l)
		})
		h := mustHold(t, newMutex(t, n, nil))
		wantErr(t, h.Unlock(context.WithValue(cancelledContext(t), tenant{}, "a")), context.Canceled)
		time.Sleep(6*time.Second + ms)
		wantKeyFree(t, n.Inner)
	})
}

func TestReleaseThatHasPanickedIsNotRepeated(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n, begin := newDouble(), time.Now()
		n.OnRelease(func(context.Context, backend.Lease) error { panic("bug") })
		h := mustHold(t, newMutex(t, n, nil))
		func() {
			defer func() { _ = recover() }()
			t.Errorf("Unlock = %v; want a panic", h.Unlock(t.Context()))
		}()
		time.Sleep(time.Minute)
		wantReleasesAt(t, n, begin, 0)
	})
}

func TestManyRepeatedReleasesShareFewGoroutines(t *testing.T) {
	effort.Full(t, "thousands of releases in an outage")
	const leases = 10_000
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s := newSession(t, n, nil)
		for i := range leases {
			unlockInOutage(t, n, s.Mutex(strconv.Itoa(i)))
		}
		n.Forget()
		thaw := make(chan struct{})
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			<-thaw
			return n.Inner.Release(ctx, l)
		})
		before := runtime.NumGoroutine()
		time.Sleep(7 * time.Second)
		if got := runtime.NumGoroutine() - before; got > leases/10 {
			t.Errorf("%d more goroutines; want about 256", got)
		}
		close(thaw)
		synctest.Wait()
		if got := len(n.Calls("release")); got != leases {
			t.Errorf("%d releases; want %d", got, leases)
		}
	})
}

func TestRepeatedReleasesOnASilentShardDelayNoOtherRelease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var told reportLog
		s := newSession(t, n, &mutex.Options{Report: told.report})
		for i := range 1000 {
			unlockInOutage(t, n, s.Mutex(strconv.Itoa(i)))
		}
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if l.Key != "k" {
				return neverAnswer(ctx, l)
			}
			n.OnRelease(nil)
			return failUnsent(ctx, l)
		})
		time.Sleep(3 * time.Second)
		wantNoErr(t, s.Mutex("k").Do(t.Context(), doNothing))
		told.want(t, "link down")
		time.Sleep(time.Second)
		wantKeyFree(t, n.Inner)
		wantNoErr(t, s.Close(t.Context()))
	})
}
