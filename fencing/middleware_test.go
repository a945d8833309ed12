package fencing_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

const testTTL = time.Second

func newLease(owner string) backend.Lease {
	return backend.Lease{Key: "k", Owner: owner, TTL: testTTL, Start: time.Now()}
}

// sourceFunc adapts a function to the Source interface.
type sourceFunc func(ctx context.Context, key string, floor fencing.Token) (fencing.Token, error)

func (f sourceFunc) Next(ctx context.Context, key string, floor fencing.Token) (fencing.Token, error) {
	return f(ctx, key, floor)
}

// countingSource returns a Source that counts its calls in draws. Its first token is 11.
func countingSource(draws *int) fencing.Source {
	c := fencing.NewCounter(10)
	return sourceFunc(func(ctx context.Context, key string, floor fencing.Token) (fencing.Token, error) {
		*draws++
		return c.Next(ctx, key, floor)
	})
}

func mustAcquire(t *testing.T, b backend.Backend, w backend.Lease) backend.Lease {
	t.Helper()
	got, err := b.Acquire(t.Context(), w)
	if err != nil {
		t.Fatalf("Acquire: %v", err)
	}
	return got
}

func mustRelease(t *testing.T, b backend.Backend, l backend.Lease) {
	t.Helper()
	if err := b.Release(t.Context(), l); err != nil {
		t.Fatalf("Release: %v", err)
	}
}

func wantToken(t *testing.T, what string, got backend.Lease, want fencing.Token) {
	t.Helper()
	if got.Token != want {
		t.Errorf("%s: token %d, want %d", what, got.Token, want)
	}
}

// wantReleaseCleansUp releases an attempt whose outcome is unknown, and checks that it leaves
// nothing behind.
func wantReleaseCleansUp(t *testing.T, b backend.Backend, w backend.Lease) {
	t.Helper()
	mustRelease(t, b, w)
	if n := fencing.Remembered(b); n != 0 {
		t.Errorf("%d tokens are remembered, want none", n)
	}
	mustRelease(t, b, mustAcquire(t, b, newLease("the next")))
}

func TestSourceIsCalledOncePerHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		draws := 0
		b := fencing.Middleware(countingSource(&draws))(newTokenlessBackend())
		held := mustAcquire(t, b, newLease("a"))
		for range 3 {
			wantToken(t, "repeated", mustAcquire(t, b, newLease("a")), held.Token)
			time.Sleep(testTTL / 2)
			held.Start = time.Now()
			if err := b.Renew(t.Context(), held); err != nil {
				t.Fatalf("Renew: %v", err)
			}
		}
		if held.Token != 11 || draws != 1 {
			t.Errorf("token %d after %d draws, want 11 after one", held.Token, draws)
		}
		mustRelease(t, b, held)
		wantToken(t, "the next hold", mustAcquire(t, b, newLease("b")), 12)
	})
}

// A holder that raises its token gets exactly the floor that it asked for, even if a clock-based
// Source returns a much larger token. The layer calls the Source only to advance it past the floor.
func TestRaisedTokenEqualsTheFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fencing.Middleware(sourceFunc(func(_ context.Context, _ string, floor fencing.Token) (fencing.Token, error) {
			time.Sleep(time.Microsecond)
			return max(floor, fencing.Token(time.Now().UnixMicro())), nil
		}))(newTokenlessBackend())
		w := newLease("a")
		held := mustAcquire(t, b, w)
		w.Token = held.Token + 1
		wantToken(t, "raised", mustAcquire(t, b, w), held.Token+1)
		wantToken(t, "repeated", mustAcquire(t, b, w), held.Token+1)
		w.Token = 0
		wantToken(t, "asked for no floor", mustAcquire(t, b, w), held.Token+1)
		mustRelease(t, b, held)
		if next := mustAcquire(t, b, newLease("b")); next.Token <= held.Token+1 {
			t.Errorf("the next hold has token %d, want more than %d", next.Token, held.Token+1)
		}
	})
}

// The owner's lease expires, and another owner acquires and releases the key. When the first owner
// gets the key again, it must get a new token, whatever the timing of calls and timers.
func TestTokenIsNotReusedAfterTheLeaseExpires(t *testing.T) {
	for _, c := range []struct {
		name          string
		pause, lag    time.Duration // the delays before the call and in the network
		timersStopped bool
	}{
		{name: "asked after", pause: 2 * testTTL, lag: 0, timersStopped: false},
		{name: "granted after", pause: testTTL / 2, lag: 3 * testTTL, timersStopped: false},
		{name: "before the timers", pause: 2 * testTTL, lag: 0, timersStopped: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := newTokenlessBackend()
				network, lag := backendtest.New(store), time.Duration(0)
				network.OnRequest(func(_ context.Context, c backendtest.Call) error {
					if c.Verb == backendtest.Acquire {
						time.Sleep(lag)
					}
					return nil
				})
				s := fencing.NewCounter(0)
				a, b := fencing.Middleware(s)(network), fencing.Middleware(s)(store)
				w := newLease("a")
				wantToken(t, "the first", mustAcquire(t, a, w), 1)
				if c.timersStopped {
					fencing.StopTimers(a)
				}
				time.AfterFunc(testTTL*3/2, func() { mustRelease(t, b, mustAcquire(t, b, newLease("b"))) })
				time.Sleep(c.pause)
				lag = c.lag
				w.Start, w.TTL = time.Time{}, 10*testTTL // zero: the moment of the call
				wantToken(t, "granted anew after another's with 2", mustAcquire(t, a, w), 3)
				lag = 0
				time.Sleep(5 * testTTL)
				wantToken(t, "repeated", mustAcquire(t, a, w), 3)
			})
		})
	}
}

func TestNothingIsRememberedOfAnEndedHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newTokenlessBackend()
		b := fencing.Middleware(fencing.NewCounter(0))(store)
		remembered := func(when string, want int) {
			t.Helper()
			synctest.Wait()
			if got := fencing.Remembered(b); got != want {
				t.Errorf("%s: %d tokens are remembered, want %d", when, got, want)
			}
		}
		held := mustAcquire(t, b, newLease("a"))
		remembered("held", 1)
		mustRelease(t, b, held)
		remembered("released", 0)

		held = mustAcquire(t, b, newLease("b"))
		time.Sleep(testTTL / 2)
		held.Start = time.Now()
		if err := b.Renew(t.Context(), held); err != nil {
			t.Fatalf("Renew: %v", err)
		}
		time.Sleep(time.Until(held.Until()) - time.Nanosecond)
		remembered("to the end of the renewed validity", 1)
		time.Sleep(time.Nanosecond)
		remembered("at its end", 0)

		time.Sleep(testTTL)
		held = mustAcquire(t, b, newLease("c"))
		mustRelease(t, store, held) // release in the store directly, bypassing the layer
		if err := b.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Renew: %v, want ErrLost", err)
		}
		remembered("lost", 0)

		held = mustAcquire(t, b, newLease("d"))
		mustRelease(t, store, held)
		mustAcquire(t, store, newLease("e"))
		if _, err := b.Acquire(t.Context(), held); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("Acquire: %v, want ErrHeld", err)
		}
		remembered("refused", 0)
	})
}

// Renew advances the Source past a token that the Source did not issue, and does so only once.
func TestRenewAdvancesTheSourcePastAnUnknownToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		draws := 0
		store := newTokenlessBackend()
		b := fencing.Middleware(countingSource(&draws))(store)
		held := mustAcquire(t, store, newLease("a")) // bypass the layer, which never sees this
		held.Token = 1000
		for range 3 {
			if err := b.Renew(t.Context(), held); err != nil {
				t.Fatalf("Renew: %v", err)
			}
		}
		if draws != 1 {
			t.Errorf("%d draws, want 1", draws)
		}
		wantToken(t, "the holder's repeated Acquire", mustAcquire(t, b, newLease("a")), 1000)
		mustRelease(t, b, held)
		if next := mustAcquire(t, b, newLease("b")); next.Token <= 1000 {
			t.Errorf("the next hold has token %d, want more than 1000", next.Token)
		}
		stranger := newLease("c")
		stranger.Token = 1 << 50
		if err := b.Renew(t.Context(), stranger); !errors.Is(err, backend.ErrLost) || draws != 2 {
			t.Errorf("Renew by a stranger: %v after %d draws, want ErrLost and nothing drawn", err, draws)
		}
	})
}

// The backend's tokens are not comparable with the layer's, so ErrHeld must come without a token.
func TestRefusalHidesTheBackendsToken(t *testing.T) {
	seen := backend.Lease{Key: "k", TTL: testTTL, Token: 5}
	refusing := backendtest.New(nil)
	refusing.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return seen, backend.ErrHeld })
	b := fencing.Middleware(fencing.NewCounter(0))(refusing)
	got, err := b.Acquire(t.Context(), newLease("a"))
	if seen.Token = 0; got != seen || !errors.Is(err, backend.ErrHeld) {
		t.Errorf("Acquire: %+v, %v; want %+v and ErrHeld", got, err, seen)
	}
}

func TestMiddlewareOfANilSourcePanics(t *testing.T) {
	for _, source := range []fencing.Source{nil, (*fencing.Counter)(nil)} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("no panic at %#v", source)
				}
			}()
			fencing.Middleware(source)
		}()
	}
}

func TestLayerOffersBatchesOnlyIfTheBackendDoes(t *testing.T) {
	layer := fencing.Middleware(fencing.NewCounter(0))
	if backend.Resolve(layer(newTokenlessWaiter())).CanBatch() || !backend.Resolve(layer(memory.New(nil))).CanBatch() {
		t.Error("want batches above memory, and none above a backend without them")
	}
}
