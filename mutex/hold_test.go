package mutex_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

// defaultValidity is the default TTL minus the margin for clock drift.
const defaultValidity = 10*time.Second - 102*ms

func TestHoldIsLostInTimeThoughNoServerAnswers(t *testing.T) {
	for name, renew := range map[string]func(context.Context, backend.Lease) error{
		"silent":           neverAnswer,
		"refusing":         func(context.Context, backend.Lease) error { return errLinkDown },
		"ignoring its ctx": func(context.Context, backend.Lease) error { time.Sleep(15 * time.Second); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnRenew(renew)
				m, begin := newMutex(t, n, nil), time.Now()
				h := mustHold(t, m)
				ctx, cancel := h.Context(t.Context())
				defer cancel()
				if got, want := h.Until(), begin.Add(defaultValidity); !got.Equal(want) {
					t.Errorf("Until is %v; want %v", got, want)
				}
				<-h.Lost()
				wantElapsed(t, begin, defaultValidity-ms)
				<-ctx.Done()
				wantElapsed(t, begin, defaultValidity-ms)
				if got := lossReason(h); got != mutex.Expired {
					t.Errorf("the reason is %q; want %q", got, mutex.Expired)
				}
				var cause *mutex.LostError
				if !errors.As(context.Cause(ctx), &cause) || !errors.Is(cause, mutex.ErrLost) {
					t.Errorf("the cause is %v; want a *LostError", context.Cause(ctx))
				}
				if name != "ignoring its ctx" && cause.Err == nil {
					t.Error("the last failure is not told")
				}
				if errors.Is(cause, context.DeadlineExceeded) {
					t.Errorf("the cause shows a deadline of ours: %v", cause)
				}
				wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
				wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
				wantElapsed(t, begin, defaultValidity-ms)

				time.Sleep(2 * time.Minute)
				if got := n.Calls("release"); len(got) != 1 {
					t.Errorf("released %d times, in the background; want 1", len(got))
				}
			})
		})
	}
}

func TestCancelAfterLockChangesNothing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, newDouble(), nil)
		ctx, cancel := context.WithCancel(t.Context())
		if err := m.Lock(ctx); err != nil {
			t.Fatal(err)
		}
		cancel()
		time.Sleep(time.Minute)
		if err := m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestHoldEndsEarlierIfTheMachineSlept(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var slept time.Duration
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{RenewEvery: -1})
		m.SetSlept(func() time.Duration { return slept })
		slept = time.Hour // a suspend before the Lock does not count
		h, begin := mustHold(t, m), time.Now()
		lost := h.Lost()
		slept += 4 * time.Second
		if got, want := h.Until(), begin.Add(defaultValidity-4*time.Second); !got.Equal(want) {
			t.Errorf("Until is %v; want %v", got, want)
		}
		time.Sleep(5 * time.Second)
		if h.Err() != nil {
			t.Error(h.Err())
		}
		slept += time.Second
		wantErr(t, h.Err(), mutex.ErrLost)
		if !isClosed(lost) {
			t.Error("Lost is still open")
		}
		if got, want := h.Until(), begin.Add(defaultValidity-5*time.Second); !got.Equal(want) {
			t.Errorf("noticed late: Until is %v; want %v", got, want)
		}
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
	})
}

// The machine is suspended for a whole TTL while the Acquire is in flight, so Lock must fail.
func TestGrantIsRefusedIfTheMachineSleptTooLong(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var slept time.Duration
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			slept += 10 * time.Second
			return n.Inner.Acquire(ctx, l)
		})
		m := newMutex(t, n, nil)
		m.SetSlept(func() time.Duration { return slept })
		if err := m.Lock(t.Context()); err == nil {
			t.Error("locked; want an error")
		}
		synctest.Wait()
		wantKeyFree(t, n.Inner)
	})
}

// The machine is suspended while a renewal is in flight. That time must be subtracted from the
// hold's validity.
func TestSuspendDuringARenewalShortensValidity(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var slept time.Duration
		n := newDouble()
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			slept += 4 * time.Second
			return n.Inner.Renew(ctx, l)
		})
		m := newMutex(t, n, nil)
		m.SetSlept(func() time.Duration { return slept })
		h := mustHold(t, m)
		time.Sleep(3500 * ms) // the next renewal is due at 5.9 s or later
		asked := n.Calls("renew")
		if want := asked[0].At.Add(defaultValidity - 4*time.Second); len(asked) != 1 || !h.Until().Equal(want) {
			t.Errorf("Until is %v after %d renewals; want %v", h.Until(), len(asked), want)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestSuspendShortensValidityAcrossAHandOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var slept time.Duration
		n := newDouble()
		m := newMutex(t, n, &mutex.Options{RenewEvery: -1})
		m.SetSlept(func() time.Duration { return slept })
		first, begin := mustHold(t, m), time.Now()
		var second *mutex.Hold
		go func() { second, _ = m.Hold(t.Context()) }()
		synctest.Wait()
		slept += 4 * time.Second
		if err := first.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if second == nil || len(n.Calls("release")) != 0 {
			t.Fatal("the lease was not passed on")
		}
		if got, want := second.Until(), begin.Add(defaultValidity-4*time.Second); !got.Equal(want) {
			t.Errorf("Until is %v; want %v", got, want)
		}
		if err := second.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestRealClockReportsNoSuspendWhileAwake(t *testing.T) {
	first := mutex.Suspended()
	for range 1000 {
		if d := mutex.Suspended() - first; d > ms || d < -ms {
			t.Fatalf("slept %v, awake", d)
		}
	}
}

func TestContextCarriesTheTokenAndEndsWithUnlock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), nil)
		h := mustHold(t, m)
		ctx, cancel := h.Context(t.Context())
		defer cancel()
		if got, ok := fencing.FromContext(ctx); !ok || got != h.Token() || got == 0 {
			t.Errorf("the token is %v, %v; want %v", got, ok, h.Token())
		}
		early, cancelEarly := h.Context(t.Context())
		cancelEarly()
		if early.Err() == nil || ctx.Err() != nil || h.Err() != nil {
			t.Errorf("after cancel of one context: %v, %v, %v", early.Err(), ctx.Err(), h.Err())
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if ctx.Err() == nil || context.Cause(ctx) != context.Canceled {
			t.Errorf("the context ended with %v, %v; want Canceled", ctx.Err(), context.Cause(ctx))
		}
		late, cancelLate := h.Context(t.Context())
		defer cancelLate()
		if late.Err() == nil {
			t.Error("a context of a hold that is over goes on")
		}
		if isClosed(h.Lost()) || h.Err() != nil {
			t.Errorf("unlocked in time, but lost: %v", h.Err())
		}
	})
}

// The local lock stays locked until the holder of the lost lease has unlocked.
func TestMutexCanBeLockedAgainAfterALossAndUnlock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newMutex(t, b, &mutex.Options{RenewEvery: -1})
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		first := m.Current()
		<-first.Lost()
		time.Sleep(time.Second)
		wantKeyFree(t, b)
		wantErr(t, m.TryLock(t.Context()), mutex.ErrHeld)
		wantErr(t, m.Unlock(t.Context()), mutex.ErrLost)
		wantErr(t, m.Unlock(t.Context()), mutex.ErrNotLocked)
		if err := m.TryLock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if second := m.Current(); second == first || second.Err() != nil || second.Token() <= first.Token() {
			t.Errorf("second hold: %v, token %v after %v", second.Err(), second.Token(), first.Token())
		}
		if err := m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
