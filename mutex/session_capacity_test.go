package mutex_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// newThrottledStore returns a store that serves 200 requests a second, in order. As on SQL, a
// renewal costs twice as much as a grant. So the store can renew 330 locks at the usual pace.
func newThrottledStore() backend.Backend {
	const perRequest = 5 * time.Millisecond
	server := make(chan struct{}, 1)
	narrow := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		select {
		case server <- struct{}{}:
			defer func() { <-server }()
		case <-ctx.Done():
			return backend.Reply{}, ctx.Err()
		}
		time.Sleep(perRequest)
		if c.Op == backend.OpRenew {
			time.Sleep(perRequest)
		}
		return c.Next(ctx)
	}})
	return narrow(memory.New(nil))
}

func TestLocksBeyondCapacityAreRefusedAndNoneIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const asked = 1500
		s, err := mutex.NewSession(newThrottledStore(), &mutex.Options{Report: func(string, error) {}})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())

		var kept, lost, refused atomic.Int64
		var all sync.WaitGroup
		end := time.Now().Add(time.Minute)
		for i := range asked {
			all.Go(func() {
				h, err := s.Mutex(strconv.Itoa(i)).Hold(t.Context())
				time.Sleep(time.Until(end))
				switch {
				case errors.Is(err, backend.ErrUnavailable) && errors.Is(err, mutex.ErrBacklog):
					refused.Add(1)
				case err != nil:
					t.Errorf("got %v, want an error that names the backlog", err)
				case h.Err() != nil:
					lost.Add(1)
				default:
					kept.Add(1)
				}
			})
		}
		all.Wait()
		if lost.Load() > 0 || kept.Load() < 330 || refused.Load() == 0 {
			t.Errorf("%d locks were kept, %d lost and %d refused; want at least 330, none and some", kept.Load(), lost.Load(), refused.Load())
		}
	})
}

func TestManyInspectsCauseNoLoss(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, newThrottledStore(), &mutex.Options{TTL: 2 * time.Second, Report: func(string, error) {}})
		defer s.Close(t.Context())
		h := mustHold(t, s.Mutex("held"))
		var all sync.WaitGroup
		for i := range 800 {
			all.Go(func() {
				if _, err := s.Inspect(t.Context(), strconv.Itoa(i)); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		wantNoErr(t, h.Err())
	})
}

func TestInvalidOrUnsupportedInspectFailsImmediately(t *testing.T) {
	for key, b := range map[string]backend.Backend{
		"":  withLatency(memory.New(nil), time.Second),
		"k": coreOnlyBackend{withLatency(memory.New(nil), time.Second)},
	} {
		runInBubble(t, func(t *testing.T) {
			s := newSession(t, b, nil)
			var all sync.WaitGroup
			defer all.Wait()
			for i := range 200 { // more calls than the request limiter allows at once
				all.Go(func() { _ = s.Mutex(strconv.Itoa(i)).Do(t.Context(), func(context.Context) error { return nil }) })
			}
			synctest.Wait()
			began := time.Now()
			_, err := s.Inspect(t.Context(), key)
			if took := time.Since(began); err == nil || took > 0 {
				t.Errorf("key %q: got %v after %v, want a refusal at once", key, err, took)
			}
		})
	}
}

// As on etcd, each waiter polls once a second from within Wait. That load must not make a holder
// lose its lock.
func TestPollsWithinWaitCauseNoLoss(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := newThrottledStore()
		inspector, _ := backend.As[backend.Inspector](store)
		var polls atomic.Int64
		polling := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if !c.Wait {
				return c.Next(ctx)
			}
			for sleep.For(ctx, time.Second) {
				slot, err := limit.EnterPoll(ctx)
				if err != nil {
					return backend.Reply{}, err
				}
				if _, err := inspector.Inspect(ctx, "any"); err == nil {
					polls.Add(1)
					slot.Answered()
				}
				slot.Leave()
			}
			return backend.Reply{}, ctx.Err()
		}})
		rival := newSession(t, store, &mutex.Options{TTL: time.Hour})
		defer rival.Close(t.Context())
		s := newSession(t, polling(store), &mutex.Options{TTL: 2 * time.Second, Report: func(string, error) {}})
		defer s.Close(t.Context())

		const waiters = 600
		for i := range waiters {
			mustHold(t, rival.Mutex(strconv.Itoa(i)))
		}
		time.Sleep(5 * time.Second) // let the rival's Describe calls finish
		h := mustHold(t, s.Mutex("held"))
		for i := range waiters {
			go s.Mutex(strconv.Itoa(i)).Hold(t.Context())
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(20 * time.Second)
		wantNoErr(t, h.Err())
		if polls.Load() < waiters {
			t.Errorf("%d waiters have sent %d requests", waiters, polls.Load())
		}
	})
}

func TestSilentShardCausesNoLossOnAnotherShard(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(ctx context.Context, held backend.Lease) error {
			if held.Key != "healthy" {
				return neverAnswer(ctx, held)
			}
			return n.Inner.Renew(ctx, held)
		})
		s := newSession(t, n, &mutex.Options{Report: func(string, error) {}})
		defer s.Close(t.Context())
		h := mustHold(t, s.Mutex("healthy").With(mutex.LockOptions{TTL: 2 * time.Second}))
		for i := range 200 {
			mustHold(t, s.Mutex(strconv.Itoa(i)))
		}
		time.Sleep(15 * time.Second)
		wantNoErr(t, h.Err())
	})
}

func TestWaitersThatGiveUpCauseNoLoss(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		const waiters = 300
		store := memory.New(nil)
		s := newSession(t, withThrottling(store), &mutex.Options{TTL: 1500 * ms, Report: func(string, error) {}})
		defer s.Close(t.Context())
		rival := newSession(t, store, nil)
		defer rival.Close(t.Context())

		ctx, giveUp := context.WithCancel(t.Context())
		for i := range waiters {
			wantNoErr(t, rival.Mutex(strconv.Itoa(i)).Lock(t.Context()))
			go s.Mutex(strconv.Itoa(i)).Lock(ctx)
		}
		time.Sleep(3 * time.Second)
		h := mustHold(t, s.Mutex("held"))
		time.Sleep(400 * ms) // its renewal is nearly due
		giveUp()
		time.Sleep(3 * time.Second)
		wantNoErr(t, h.Err())
	})
}

// withThrottling limits b to 200 requests a second, served in order. A Wait takes no capacity.
func withThrottling(b backend.Backend) backend.Backend {
	connection := make(chan struct{}, 1)
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Wait {
			return c.Next(ctx)
		}
		select {
		case connection <- struct{}{}:
			defer func() { <-connection }()
		case <-ctx.Done():
			return backend.Reply{}, ctx.Err()
		}
		time.Sleep(5 * ms)
		return c.Next(ctx)
	}})(b)
}
