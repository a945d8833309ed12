package mutex_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// A hundred callers share one Patience, whether the session or a layer retries their calls, and
// however long a call takes.
func TestCallersSharePatienceForOneOutage(t *testing.T) {
	refused := func(context.Context, backend.Lease) (backend.Lease, error) {
		return backend.Lease{}, unavailableError(backend.Error{})
	}
	for name, tc := range map[string]struct {
		acquire backendtest.Grant
		layers  []backend.Middleware
	}{
		"refused":  {refused, nil},
		"repeated": {refused, []backend.Middleware{retry.Middleware(retry.FullJitter(20*ms, time.Second))}},
		"silent":   {silentAcquire, nil},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnAcquire(tc.acquire)
				s, err := mutex.NewSession(backend.Wrap(n, tc.layers...), nil)
				if err != nil {
					t.Fatal(err)
				}
				begin := time.Now()
				var all sync.WaitGroup
				for range 100 {
					all.Go(func() { wantErr(t, s.Mutex("k").Lock(context.Background()), backend.ErrUnavailable) })
				}
				all.Wait()
				if took := time.Since(begin); took < 45*time.Second || took > 50*time.Second {
					t.Errorf("the last one failed after %v; want 45s", took)
				}
				begin = time.Now()
				wantErr(t, s.Mutex("other").Lock(context.Background()), backend.ErrUnavailable)
				if took := time.Since(begin); took > 5*time.Second {
					t.Errorf("the next one failed after %v", took)
				}
				// Wait for so long that the next failure counts as a new outage.
				time.Sleep(10 * time.Minute)
				begin = time.Now()
				wantErr(t, s.Mutex("k").Lock(context.Background()), backend.ErrUnavailable)
				if took := time.Since(begin); took < 45*time.Second || took > 50*time.Second {
					t.Errorf("in the next outage a Lock failed after %v; want 45s", took)
				}
				n.OnAcquire(nil)
				time.Sleep(time.Minute)
			})
		})
	}
}

// The retry layer spends a whole TTL retrying an error that is not ErrUnavailable. A hundred
// callers must not each wait that long, one after the other.
func TestCallersShareTheWaitForARetryLayer(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown })
		m := newMutex(t, backend.Wrap(n, retry.Middleware(retry.FullJitter(20*ms, time.Second))), nil)
		begin := time.Now()
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() { wantErr(t, m.Lock(context.Background()), errLinkDown) })
		}
		all.Wait()
		if took := time.Since(begin); took > time.Minute {
			t.Errorf("the last one failed after %v", took)
		}
		n.OnAcquire(nil)
		time.Sleep(time.Minute)
	})
}

// Clients that retry at once after a time-out would keep a server overloaded, so the pauses between
// retries must grow.
func TestPausesGrowLongerAfterTimeOuts(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRequest(func(context.Context, backendtest.Call) error {
			time.Sleep(time.Second)
			return unavailableError(backend.Error{Unsent: true})
		})
		begin := time.Now()
		wantErr(t, newMutex(t, n, &mutex.Options{Patience: time.Hour}).Lock(t.Context()), backend.ErrUnavailable)
		calls := n.Calls()
		if second := calls[1].At.Sub(begin); second > 1100*ms {
			t.Errorf("the second call came after %v, want it at once: the first may have met a dead connection", second)
		}
		if mean := time.Hour / time.Duration(len(calls)); mean < 7*time.Second || mean > 11*time.Second {
			t.Errorf("a call every %v, want about 9 s", mean)
		}
		if last := calls[len(calls)-1].At.Sub(begin); last < time.Hour-time.Second {
			t.Errorf("the last call came after %v, want it at the end of patience", last)
		}
	})
}

// A program skips its job after ErrHeld, so an outage must not look like ErrHeld.
func TestWaitBehindAGoroutineInAnOutageIsNotErrHeld(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		beginOutage(n, 10*time.Second)
		m := newMutex(t, n, nil)
		first := make(chan error)
		go func() { first <- m.Lock(t.Context()) }()
		synctest.Wait()
		second := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return m.Lock(ctx)
		}
		if err := second(); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, mutex.ErrHeld) {
			t.Errorf("got %v, want the deadline and no ErrHeld", err)
		}
		if err := <-first; err != nil {
			t.Fatal(err)
		}
		wantErr(t, second(), context.DeadlineExceeded, mutex.ErrHeld)
		if err := m.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
