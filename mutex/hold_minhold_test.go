package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func TestMinHoldKeepsTheKeyAfterAnEarlyUnlock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		o := &mutex.Options{MinHold: 5 * time.Second}
		m, begin := newMutex(t, n, o), time.Now()
		job := func() {
			if err := m.Do(t.Context(), func(context.Context) error { time.Sleep(ms); return nil }); err != nil {
				t.Fatal(err)
			}
		}
		job()
		wantElapsed(t, begin, ms) // Unlock does not wait
		other := newMutex(t, n.Inner, nil)
		time.Sleep(5*time.Second - 2*ms)
		wantErr(t, other.TryLock(t.Context()), mutex.ErrHeld)
		wantErr(t, m.TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(2 * ms)
		wantKeyFree(t, n.Inner)
		if got := len(n.Calls("renew")); got != 0 {
			t.Errorf("%d renewals after Unlock", got)
		}
		// If a job takes longer than MinHold, Unlock releases its key at once.
		h := mustHold(t, m)
		time.Sleep(6 * time.Second)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		wantKeyFree(t, n.Inner)
	})
}

func TestMinHoldRenewsATermThatIsTooShort(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			l.TTL = 2 * time.Second
			return n.Inner.Acquire(ctx, l)
		})
		h := mustHold(t, newMutex(t, n, &mutex.Options{MinHold: 10 * time.Second}))
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(10*time.Second - ms)
		wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
		n.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
		time.Sleep(time.Second)
		_, err := newMutex(t, n, &mutex.Options{MinHold: 10 * time.Second}).Hold(t.Context())
		wantErr(t, err, errLinkDown)
		synctest.Wait()
		wantKeyFree(t, n.Inner)
	})
}

// newSlowAcquireDouble returns a double that answers an Acquire after six seconds.
func newSlowAcquireDouble() *backendtest.Double {
	n := newDouble()
	n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
		got, err := n.Inner.Acquire(ctx, l)
		time.Sleep(6 * time.Second)
		return got, err
	})
	return n
}

// The grant arrives so late that the lease would expire before MinHold ends, so Lock must renew it.
// MaxHold still counts from the grant.
func TestMinHoldRenewsALeaseWhoseGrantArrivedLate(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newSlowAcquireDouble()
		h := mustHold(t, newMutex(t, n, &mutex.Options{TTL: 10 * time.Second, MinHold: 5 * time.Second, MaxHold: 12 * time.Second}))
		if got := len(n.Calls("renew")); got != 1 {
			t.Errorf("%d renewals before Lock returned, want 1", got)
		}
		if left := time.Until(h.Until()); left > 6*time.Second {
			t.Errorf("the hold lasts for another %v, want less than 6 s of MaxHold", left)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(5*time.Second - ms)
		wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(time.Second)
		wantKeyFree(t, n.Inner)
	})
}

// If the machine is suspended while the grant is on its way, that time counts against the term.
func TestMinHoldRenewsATermShortenedByASuspend(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var slept time.Duration
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := n.Inner.Acquire(ctx, l)
			slept += 6 * time.Second
			return got, err
		})
		m := newMutex(t, n, &mutex.Options{TTL: 10 * time.Second, MinHold: 5 * time.Second})
		m.SetSlept(func() time.Duration { return slept })
		h := mustHold(t, m)
		if got := len(n.Calls("renew")); got != 1 {
			t.Errorf("%d renewals before Lock returned, want 1", got)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(6 * time.Second)
		wantKeyFree(t, n.Inner)
	})
}

// The grant is lost before the caller gets a hold, so the error must not be ErrLost.
func TestLockThatCannotSecureMinHoldFailsWithoutErrLost(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newSlowAcquireDouble()
		n.OnRenew(func(context.Context, backend.Lease) error { return mutex.ErrLost })
		_, err := newMutex(t, n, &mutex.Options{TTL: 10 * time.Second, MinHold: 5 * time.Second}).Hold(t.Context())
		if err == nil || errors.Is(err, mutex.ErrLost) {
			t.Errorf("got %v, want an error that is no loss", err)
		}
		synctest.Wait()
		wantKeyFree(t, n.Inner)
	})
}

func TestCloseThatCannotWaitForMinHoldLetsTheLeaseExpire(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		for _, unlocked := range []bool{true, false} {
			n := newDouble()
			m := newMutex(t, n, &mutex.Options{MinHold: 5 * time.Second})
			h := mustHold(t, m)
			if unlocked {
				if err := h.Unlock(t.Context()); err != nil {
					t.Error(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			wantNoErr(t, m.Session().Close(ctx))
			cancel()
			time.Sleep(10*time.Second - ms)
			wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
			time.Sleep(ms)
			wantKeyFree(t, n.Inner)
			if got := len(n.Calls("release")); got != 0 {
				t.Errorf("%d releases; want none", got)
			}
		}
	})
}

func TestCloseWaitsForMinHoldOnlyIfThatHelps(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		ttl, minHold, job, cancelAfter time.Duration
		closedAfter, freeAfter         time.Duration // measured from the Lock
	}{
		"the term ends later":     {10 * s, 5 * s, s, time.Hour, 5 * s, 5 * s},
		"a renewed term does":     {10 * s, 55 * s, 54 * s, time.Hour, 55 * s, 55 * s},
		"the park ends on time":   {10 * s, 14 * s, 5 * s, time.Hour, 5 * s, 14 * s},
		"more than 10 s are left": {30 * s, 20 * s, s, time.Hour, s, 30 * s},
		"the context ends":        {10 * s, 5 * s, s, 2 * s, 3 * s, 10 * s},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b, begin := newParkingBackend(), time.Now()
				m := newMutex(t, b, &mutex.Options{TTL: c.ttl, MinHold: c.minHold})
				wantNoErr(t, m.Do(t.Context(), func(context.Context) error { time.Sleep(c.job); return nil }))
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(c.cancelAfter, cancel).Stop()
				other := newMutex(t, b.Inner, nil)
				var checked sync.WaitGroup
				checked.Go(func() {
					time.Sleep(time.Until(begin.Add(c.freeAfter - ms)))
					wantErr(t, other.TryLock(t.Context()), mutex.ErrHeld)
					time.Sleep(2 * ms)
					wantKeyFree(t, b.Inner)
				})
				wantNoErr(t, m.Session().Close(ctx))
				wantElapsed(t, begin, c.closedAfter)
				checked.Wait()
			})
		})
	}
}

func TestCloseReleasesOtherLocksBeforeItWaits(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newParkingBackend()
		s := newSession(t, b, nil)
		var others []string
		for i := range 600 { // more keys than Close handles at a time
			wantNoErr(t, s.Mutex(fmt.Sprint("job", i)).With(mutex.LockOptions{MinHold: 5 * time.Second}).TryDo(t.Context(), doNothing))
		}
		for i := range 20 {
			others = append(others, fmt.Sprint("other", i))
		}
		_, err := s.All(others...).Hold(t.Context())
		wantNoErr(t, err)
		closed := make(chan error)
		go func() { closed <- s.Close(t.Context()) }()
		synctest.Wait()
		wantKeysFree(t, b.Inner, others...)
		wantNoErr(t, <-closed)
		wantKeysFree(t, b.Inner, "job0", "job599")
	})
}

// A renewal reaches the server but its reply is lost, so the lease lasts longer than the session
// knows. The key must still be free when MinHold ends.
func TestKeyIsFreeAfterMinHoldDespiteAnUnansweredRenewal(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := newParkingBackend(), time.Now()
		b.OnReply(func(ctx context.Context, c backendtest.Call) error {
			if c.Verb == backendtest.Renew {
				return neverAnswer(ctx, c.Lease)
			}
			return nil
		})
		m := newMutex(t, b, &mutex.Options{MinHold: 11 * time.Second})
		wantNoErr(t, m.Do(t.Context(), func(context.Context) error { time.Sleep(4 * time.Second); return nil }))
		time.Sleep(time.Until(begin.Add(11*time.Second + ms)))
		wantKeyFree(t, b.Inner)
	})
}

func TestLeadAppliesTheLocksMinHoldButNotTheSessions(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, own := newParkingBackend(), mutex.LockOptions{MinHold: time.Minute}
		m := newMutex(t, b, &mutex.Options{MinHold: time.Hour})
		for _, m := range []*mutex.Leased{m, m.With(mutex.LockOptions{Label: "a"}), m.WithDefaults(own)} {
			wantNoErr(t, m.Lead(t.Context(), doNothing))
			wantKeyFree(t, b.Inner)
			time.Sleep(ms)
		}
		wantNoErr(t, m.With(own).Lead(t.Context(), doNothing))
		time.Sleep(time.Minute - ms)
		wantErr(t, newMutex(t, b.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(2 * ms)
		wantKeyFree(t, b.Inner)
	})
}

// One shard of a cluster may be frozen while the others answer. Close must still release a key on a
// healthy shard when its MinHold ends.
func TestCloseEndsMinHoldWhileAnotherReleaseHangs(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if l.Key == "frozen" {
				return neverAnswer(ctx, l)
			}
			return n.Inner.Release(ctx, l)
		})
		s := newSession(t, n, nil)
		mustHold(t, s.Mutex("frozen"))
		wantNoErr(t, s.Mutex("k").With(mutex.LockOptions{MinHold: 2 * time.Second}).TryDo(t.Context(), doNothing))
		wantErr(t, s.Close(timeoutContext(t, 5*time.Second)), context.DeadlineExceeded)
		if calls := n.Calls("release"); len(calls) != 2 || time.Since(calls[1].At) != 3*time.Second {
			t.Errorf("released %+v; want k when its MinHold ends", calls)
		}
	})
}
