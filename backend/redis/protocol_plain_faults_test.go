package redis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// The test drops each request of Acquire, Renew and Release, one at a time, and likewise each
// reply. Whether go-redis or the caller retries, each operation must take effect once.
func TestPlainSurvivesEveryLostReplyAndRequest(t *testing.T) {
	t.Parallel()
	clients := map[string]func(*testing.T, string) *goredis.Client{
		"client asks again": func(t *testing.T, addr string) *goredis.Client { return defaultClient(t, addr) },
		"caller asks again": func(t *testing.T, addr string) *goredis.Client { return redistest.NewClient(t, addr) },
	}
	for name, client := range clients {
		t.Run(name, func(t *testing.T) {
			withAndWithoutNativeDelete(t, func(t *testing.T, s *redistest.Server, edit func(*goredis.Client) *goredis.Client) {
				direct, p := s.Client(), redistest.NewProxy(t, s.Addr)
				b := newQuietBackend(t, edit(client(t, p.Addr)), redis.Options{Plain: true, MaxTTL: time.Hour})
				for nth := 1; nth <= 4; nth++ {
					runLockCycleWithFault(t, b, direct, func() { p.LoseReply(nth, "") })
					runLockCycleWithFault(t, b, direct, func() { p.LoseRequest(nth, "") })
				}
			})
		})
	}
}

// runLockCycleWithFault acquires, renews and releases a lock, and calls arm before each step to
// inject a fault. The TTLs are long enough for the retries on any machine.
func runLockCycleWithFault(t *testing.T, b backend.Backend, direct *goredis.Client, arm func()) {
	t.Helper()
	ctx := t.Context()
	again := func(op string, f func() error) error {
		t.Helper()
		arm()
		err := f()
		for n := 0; err != nil && !errors.Is(err, backend.ErrHeld) && !errors.Is(err, backend.ErrLost); n++ {
			if n > 5 {
				t.Fatalf("%s: %v", op, err)
			}
			err = f()
		}
		return err
	}
	want := newLease("k", time.Hour)
	acquire := func() error { _, err := b.Acquire(ctx, want); return err }
	if err := again("acquire", acquire); err != nil {
		t.Errorf("acquire: %v", err)
	}
	direct.PExpire(ctx, "k", time.Hour/2)
	if err := again("renew", func() error { return b.Renew(ctx, want) }); err != nil {
		t.Errorf("renew: %v", err)
	}
	if left := direct.PTTL(ctx, "k").Val(); direct.Get(ctx, "k").Val() != want.Owner || left <= time.Hour/2 {
		t.Errorf("after the renewal the key is not the owner's for an hour but for %v", left)
	}
	told := want
	// Set a token, as fencing.Middleware does, so that Release would report a loss.
	told.Token = 1
	if err := again("release", func() error { return b.Release(ctx, told) }); err != nil {
		t.Errorf("release: %v", err)
	}
	if got := storedKeys(t, direct); len(got) != 0 {
		t.Errorf("there are %q", got)
	}
	// Late calls by the old owner must not affect the next owner's lock.
	direct.Set(ctx, "k", "another", time.Hour)
	if err := again("release", func() error { return b.Release(ctx, told) }); !errors.Is(err, backend.ErrLost) {
		t.Errorf("late release: got %v, want ErrLost", err)
	}
	if err := again("renew", func() error { return b.Renew(ctx, want) }); !errors.Is(err, backend.ErrLost) {
		t.Errorf("late renewal: got %v, want ErrLost", err)
	}
	want = newLease("k", time.Hour)
	if err := again("acquire", acquire); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("acquire of another's: got %v, want ErrHeld", err)
	}
	if direct.Get(ctx, "k").Val() != "another" {
		t.Error("another's hold was touched")
	}
	direct.Del(ctx, "k")
}

// afterGetHook calls a function after each GET in a transaction has been answered.
type afterGetHook struct {
	noNativeDeleteHook
	afterGet func()
}

func (h *afterGetHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		err := next(ctx, cmd)
		if cmd.Name() == "get" && h.afterGet != nil {
			h.afterGet()
		}
		return err
	}
}

// The key changes between a transaction's read and its write. Renew and Release must then fail, and
// leave any new holder's lock alone.
func TestPlainLeavesAKeyAloneThatChangedAfterItsRead(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		ctx := context.Background()
		steal := func() { direct.Set(ctx, "k", "another", 20*time.Second) }
		for name, tc := range map[string]struct {
			meddle          func()
			wantLost        bool // if false, the outcome must be unknown
			wantOtherHolder bool // another owner holds the key in the end
		}{
			"stolen":             {meddle: steal, wantLost: true, wantOtherHolder: true},
			"deleted":            {meddle: func() { direct.Del(ctx, "k") }, wantLost: true, wantOtherHolder: false},
			"deleted and stolen": {meddle: func() { direct.Del(ctx, "k"); steal() }, wantLost: true, wantOtherHolder: true},
			"ended": {
				meddle:   func() { direct.PExpire(ctx, "k", time.Millisecond); time.Sleep(5 * time.Millisecond) },
				wantLost: true, wantOtherHolder: false,
			},
			"cut off and stolen":   {meddle: func() { steal(); p.Cut() }, wantLost: false, wantOtherHolder: true},
			"touched all the time": {meddle: func() { direct.PExpire(ctx, "k", 20*time.Second) }, wantLost: false, wantOtherHolder: false},
		} {
			for _, op := range []string{"renew", "release"} {
				c := defaultClient(t, p.Addr)
				hook := new(afterGetHook)
				c.AddHook(hook)
				b := newPlain(t, c)
				held := mustAcquirePlainly(t, b, newLease("k", 10*time.Second))
				hook.afterGet = tc.meddle
				var err error
				if op == "renew" {
					err = b.Renew(ctx, held)
				} else {
					// Give the lease a token and an expired term, so that Release returns ErrLost
					// even if the key is free.
					held.Token, held.Start = 1, held.Start.Add(-held.TTL)
					err = b.Release(ctx, held)
				}
				if err == nil || errors.Is(err, backend.ErrLost) != tc.wantLost {
					t.Errorf("%s, %s: got %v; want ErrLost: %v", name, op, err, tc.wantLost)
				}
				if got := direct.Get(ctx, "k").Val(); (got == "another") != tc.wantOtherHolder {
					t.Errorf("%s, %s: another's hold was touched, or made: %v", name, op, got == "another")
				}
				direct.Del(ctx, "k")
			}
		}
	})
}

// Calls to a frozen server return when their contexts end. The server later carries out the
// requests in order, so no acquire runs after its release.
func TestPlainCallsEndWithTheirContextsAndStayInOrder(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		for _, client := range []*goredis.Client{defaultClient(t, s.Addr), hideNativeDelete(defaultClient(t, s.Addr))} {
			b := newPlain(t, client)
			mustRelease(t, b, mustAcquirePlainly(t, b, newLease("warm", 20*time.Second)))
			s.Freeze()
			l := newLease("k", 30*time.Second)
			for _, op := range []string{"acquire", "renew", "wait", "release"} {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				if err := mustReturnWithin(t, op, cancelLimit, func() error { return callsByVerb(b, l)[op](ctx) }); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s: got %v, want the end of its context", op, err)
				}
				cancel()
			}
			s.Thaw()
			eventually(t, "nothing is left on its way", func() bool { return b.OwnerStates() == 0 })
			if got := storedKeys(t, c); len(got) != 0 {
				t.Errorf("there are %q", got)
			}
		}
	})
}

// Plain has no tombstone to refuse an acquire that arrives after its release. So a release must not
// overtake an abandoned acquire, even with the client of Open.
func TestPlainReleaseWaitsForAbandonedAcquire(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		b, err := openForSlowMachine(t, &redis.Options{Plain: true}, "redis://"+p.Addr)
		if err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, mustAcquirePlainly(t, b, newLease("warm", 20*time.Second)))
		p.Delay(300*time.Millisecond, 0)
		l := newLease("k", 30*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := b.Acquire(ctx, l); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("acquire: got %v", err)
		}
		p.Delay(0, 0)
		mustRelease(t, b, l)
		time.Sleep(400 * time.Millisecond) // let the delayed acquire arrive
		if got := lockKeys(t, direct); len(got) != 0 {
			t.Errorf("a released owner acquired %q", got)
		}
	})
}
