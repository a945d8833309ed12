package mutex_test

import (
	"context"
	"fmt"
	"log"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func TestRenewAsksTheStoreAtOnce(t *testing.T) {
	type handle interface {
		Renew(context.Context) error
		Unlock(context.Context) error
		Until() time.Time
	}
	ctx := context.Background()
	for name, lock := range map[string]func(*mutex.Session) (handle, error){
		"writer": func(s *mutex.Session) (handle, error) { return s.Mutex("b").Hold(ctx) },
		"reader": func(s *mutex.Session) (handle, error) { return s.RWMutex("b").RHold(ctx) },
		"group":  func(s *mutex.Session) (handle, error) { return s.All("a", "b").Hold(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				s := newSession(t, n, nil)
				h, err := lock(s)
				wantNoErr(t, err)
				before := h.Until()
				time.Sleep(time.Second)
				wantNoErr(t, h.Renew(ctx))
				if gained := h.Until().Sub(before); gained != time.Second {
					t.Errorf("the hold has gained %v, want 1s", gained)
				}
				deleteKey(t, n, "b")
				wantErr(t, h.Renew(ctx), mutex.ErrLost)
				wantErr(t, h.Unlock(ctx), mutex.ErrLost)

				h, err = lock(s)
				wantNoErr(t, err)
				wantNoErr(t, h.Unlock(ctx))
				wantErr(t, h.Renew(ctx), mutex.ErrNotLocked)
			})
		})
	}
}

func TestTimedOutRenewsDoNotLoseTheLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		h := mustHold(t, newMutex(t, n, nil))
		n.OnRequest(func(ctx context.Context, _ backendtest.Call) error {
			sleep.For(ctx, 50*ms)
			return ctx.Err()
		})
		for range 1000 {
			ctx, cancel := context.WithTimeout(t.Context(), 20*ms)
			wantErr(t, h.Renew(ctx), context.DeadlineExceeded)
			cancel()
		}
		wantNoErr(t, h.Unlock(t.Context()))
	})
}

func TestReadersShareARenewalThatBeginsAfterTheirCalls(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(ctx context.Context, held backend.Lease) error {
			time.Sleep(100 * ms)
			return n.Inner.Renew(ctx, held)
		})
		m := newSession(t, n, nil).RWMutex("k")
		var all sync.WaitGroup
		for range 50 {
			h, err := m.RHold(t.Context())
			wantNoErr(t, err)
			all.Go(func() {
				called := time.Now()
				wantNoErr(t, h.Renew(t.Context()))
				if h.Until().Before(called.Add(defaultValidity)) {
					t.Error("the renewal is older than the call")
				}
				wantNoErr(t, h.Unlock(t.Context()))
			})
			time.Sleep(ms)
		}
		all.Wait()
		if got := len(n.Calls("renew")); got != 2 {
			t.Errorf("got %d renewals, want one for the first reader and one for the rest", got)
		}
	})
}

func ExampleHold_Renew() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	h, err := locks.Mutex("newsletter").Hold(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer h.Unlock(ctx)
	fmt.Println("composing")
	// Confirm the lock just before sending, since a mail can't be taken back.
	if err := h.Renew(ctx); err != nil {
		fmt.Println("not sent:", err)
		return
	}
	fmt.Println("sending")
	// Output:
	// composing
	// sending
}

func ExampleSession_TTL() {
	locks, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(context.Background())

	usual, longest := locks.TTL()
	fmt.Println("a term is", usual, "and can be set to", longest)
	// Output: a term is 10s and can be set to 24h0m0s
}

func ExampleSession_MaxHold() {
	locks, err := mutex.NewSession(memory.New(nil), &mutex.Options{MaxHold: time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(context.Background())

	fmt.Println("a holder that hangs loses its lock after", locks.MaxHold())
	// Output: a holder that hangs loses its lock after 1h0m0s
}
