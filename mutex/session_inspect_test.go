package mutex_test

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// describeSpy is a memory backend that counts the calls of Describe.
type describeSpy struct {
	*memory.Backend
	calls    atomic.Int32
	describe func(ctx context.Context) error // if set, replaces the backend's Describe
}

func (r *describeSpy) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	r.calls.Add(1)
	if r.describe != nil {
		return r.describe(ctx)
	}
	return r.Backend.Describe(ctx, held, by)
}

func newDescribeSpy(describe func(ctx context.Context) error) *describeSpy {
	return &describeSpy{Backend: memory.New(nil), describe: describe}
}

func TestInspectShowsTheHolderAfterOneSecond(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDescribeSpy(nil)
		m := newMutex(t, b, &mutex.Options{Label: "nightly"})
		inspect := func() backend.Inspection {
			t.Helper()
			seen, err := m.Session().Inspect(t.Context(), "k")
			if err != nil {
				t.Fatal(err)
			}
			return seen
		}
		if seen := inspect(); seen.Held {
			t.Errorf("a free lock is held: %+v", seen)
		}
		since := time.Now()
		h := mustHold(t, m)
		time.Sleep(time.Second - time.Millisecond)
		if seen := inspect(); !seen.Held || seen.Token != h.Token() || seen.Holder != nil || b.calls.Load() != 0 {
			t.Errorf("after a second: %+v, want token %d and no description yet", seen, h.Token())
		}
		time.Sleep(2 * time.Millisecond)
		for range 10 { // across renewals and repeated descriptions
			by := inspect().Holder
			if by == nil || by.Label != "nightly" || by.PID != os.Getpid() || by.Process == "" || !by.Since.Equal(since) {
				t.Fatalf("described as %+v, want this process since %v", by, since)
			}
			time.Sleep(50 * time.Second)
		}
		if n := b.calls.Load(); n != 9 { // after 1 s, 61 s …, 481 s
			t.Errorf("Describe was called %d times in 501 s, want 9", n)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Hour)
		if n := b.calls.Load(); n != 9 {
			t.Errorf("Describe was called %d times more after Unlock", n-9)
		}
	})
}

func TestShortHoldsAreNotDescribed(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDescribeSpy(nil)
		m := newMutex(t, b, nil)
		for range 100 {
			h := mustHold(t, m)
			time.Sleep(time.Second - time.Nanosecond)
			if err := h.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if n := b.calls.Load(); n != 0 {
			t.Errorf("Describe was called %d times", n)
		}
	})
}

// If the backend has no Park, the process itself keeps the key locked during MinHold, possibly for
// as long as it runs. So Inspect must show an operator which process that is.
func TestInspectShowsTheHolderDuringMinHold(t *testing.T) {
	for name, test := range map[string]struct {
		minHold time.Duration
		canPark bool
		calls   int32
	}{
		"the term covers it":     {minHold: 5 * time.Second, canPark: true, calls: 1},
		"the backend can't park": {minHold: 150 * time.Second, calls: 3},
		"the park describes it":  {minHold: 150 * time.Second, canPark: true},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				registry := newDescribeSpy(nil)
				var b backend.Backend = registry
				if !test.canPark {
					b = noParkBackend{registry}
				}
				m := newMutex(t, b, &mutex.Options{Label: "nightly", MinHold: test.minHold, Report: func(string, error) {}})
				wantNoErr(t, mustHold(t, m).Unlock(t.Context()))
				for _, pause := range []time.Duration{time.Second + ms, test.minHold - 2*time.Second} {
					time.Sleep(pause)
					seen, err := m.Session().Inspect(t.Context(), "k")
					if err != nil || seen.Holder == nil || seen.Holder.Label != "nightly" {
						t.Errorf("got %+v, %v; want the holder's label", seen, err)
					}
				}
				time.Sleep(time.Hour)
				if got := registry.calls.Load(); got != test.calls {
					t.Errorf("Describe was called %d times, want %d", got, test.calls)
				}
			})
		})
	}
}

// noParkBackend is a describeSpy that can't park, like the file locks of dmutex.
type noParkBackend struct{ *describeSpy }

func (noParkBackend) Park(context.Context, backend.Lease, time.Duration, backend.Holder) error {
	return errors.ErrUnsupported
}

// failingRenewBackend is a noParkBackend whose renewals fail while down is set.
type failingRenewBackend struct {
	noParkBackend
	down atomic.Bool
}

func (b *failingRenewBackend) Renew(ctx context.Context, held backend.Lease) error {
	if b.down.Load() {
		return backend.ErrUnavailable
	}
	return b.noParkBackend.Renew(ctx, held)
}

func TestInspectShowsTheHolderDuringMinHoldAfterAnOutageAtUnlock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := &failingRenewBackend{noParkBackend: noParkBackend{newDescribeSpy(nil)}}
		m := newMutex(t, b, &mutex.Options{MinHold: time.Hour, Report: func(string, error) {}})
		h := mustHold(t, m)
		b.down.Store(true)
		wantNoErr(t, h.Unlock(t.Context()))
		b.down.Store(false)
		time.Sleep(time.Minute)
		if seen, err := m.Session().Inspect(t.Context(), "k"); err != nil || seen.Holder == nil {
			t.Errorf("got %+v, %v; want the holder", seen, err)
		}
	})
}

func TestCloseEndsADescribeDuringMinHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDescribeSpy(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		m := newMutex(t, noParkBackend{b}, &mutex.Options{MinHold: time.Hour, Report: func(string, error) {}})
		wantNoErr(t, mustHold(t, m).Unlock(t.Context()))
		time.Sleep(time.Second + ms)
		if got := b.calls.Load(); got != 1 {
			t.Fatalf("Describe was called %d times, want once", got)
		}
		begin := time.Now()
		wantNoErr(t, m.Session().Close(t.Context()))
		wantElapsed(t, begin, 0)
	})
}

// Unlock, renewals and Close don't wait for Describe.
func TestDescribeThatHangsDelaysNothing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDescribeSpy(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		m := newMutex(t, b, &mutex.Options{TTL: 3 * time.Second})
		h := mustHold(t, m)
		time.Sleep(time.Second + time.Millisecond)
		begin := time.Now()
		if err := h.Unlock(t.Context()); err != nil || b.calls.Load() != 1 {
			t.Errorf("Unlock during Describe: %v", err)
		}
		wantElapsed(t, begin, 0)
		wantKeyFree(t, b)

		h = mustHold(t, m)
		time.Sleep(10 * time.Minute)
		if h.Err() != nil {
			t.Errorf("the hold was lost: %v", h.Err())
		}
		time.Sleep(time.Second)
		begin = time.Now()
		if err := m.Session().Close(t.Context()); err != nil {
			t.Error(err)
		}
		wantElapsed(t, begin, 0)
	})
}

func TestABackendWithoutDescriptionsIsAskedOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDescribeSpy(func(context.Context) error { return &backend.Error{Op: "describe", Err: errors.ErrUnsupported} })
		m := newMutex(t, b, nil)
		for range 3 {
			h := mustHold(t, m)
			time.Sleep(5 * time.Minute)
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		}
		if n := b.calls.Load(); n != 1 {
			t.Errorf("Describe was called %d times, want once", n)
		}
	})
}

// Once the holder's description is stored with a lease, the lease is not handed over to the next
// goroutine: the description would name the wrong holder.
func TestADescribedLeaseIsNotHandedOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDescribeSpy(nil)
		m := newMutex(t, b, &mutex.Options{HandOver: time.Minute})
		h := mustHold(t, m)
		next := make(chan *mutex.Hold)
		go func() { next <- mustHold(t, m) }()
		time.Sleep(2 * time.Second)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		h = <-next
		seen, err := m.Session().Inspect(t.Context(), "k")
		if err != nil || seen.Token != h.Token() || seen.Holder != nil {
			t.Errorf("got %+v, %v; want token %d and no description", seen, err, h.Token())
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestInspectSaysWhyItFails(t *testing.T) {
	s, err := mutex.NewSession(newDouble(), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.Inspect(t.Context(), "k")
	wantErr(t, err, errors.ErrUnsupported)
	_, err = s.Inspect(t.Context(), "")
	if _, invalid := errors.AsType[*backend.InvalidError](err); !invalid {
		t.Errorf("an empty key: %v", err)
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
	_, err = s.Inspect(t.Context(), "k")
	wantErr(t, err, mutex.ErrClosed)
}
