package redis_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// If nobody waits, a release is one native command, and publishes nothing.
func TestReleaseWithoutWaitersIsOneCommand(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, admin := newBackend(t, s.Client()), s.Client()
		warmUp(t, b)
		admin.ConfigResetStat(t.Context())
		const n = 10
		for range n {
			mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
		}
		wantCommandCounts(t, admin, map[redistest.Flavour]map[string]int{
			redistest.Redis7:  {"evalsha": 2 * n, "del": n},
			redistest.Redis8:  {"evalsha": n, "del": 0, "delex": n, "publish": 0, "zpopmin": 0},
			redistest.Valkey9: {"evalsha": n, "del": 0, "delifeq": n, "publish": 0, "zpopmin": 0},
		}[s.Flavour])
	})
}

// After a recent Wait for a key, Release must go straight to the script, since the native delete
// would probably fail. If an Acquire was refused but nobody waited, Release must still use the
// native delete, which also works while a slot migrates.
func TestReleaseOfAContendedKeyIsOneScript(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		b, other, admin := newBackend(t, s.Client()), newBackend(t, s.Client()), s.Client()
		b.SetContendedFor(time.Hour)
		warmUp(t, b)
		rival := mustAcquire(t, other, newLease("calm", 20*time.Second))
		if _, err := b.Acquire(t.Context(), newLease("calm", 20*time.Second)); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		mustRelease(t, other, rival)
		calm := mustAcquire(t, b, newLease("calm", 20*time.Second))
		hot := newLease("hot", 20*time.Second)
		if _, err := b.Wait(t.Context(), hot); err != nil {
			t.Fatal(err)
		}
		hot = mustAcquire(t, b, hot)

		admin.ConfigResetStat(t.Context())
		mustRelease(t, b, hot)
		wantCommandCounts(t, admin, map[string]int{"del": 1, "delex": 0, "delifeq": 0})
		mustRelease(t, b, calm)
		if native := nativeDeleteName(s.Flavour); native != "" {
			wantCommandCounts(t, admin, map[string]int{"del": 1, native: 1})
		}
	})
}

// A waiter removes the "no waiters" prefix from the lock's value. The TTL must stay, the holder's
// calls must still work, and its release must notify the waiter.
func TestWaiterRemovesTheUnawaitedPrefix(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		for name, open := range map[string]func(*testing.T, goredis.UniversalClient) *redis.Backend{"ordered": newBackend, "unordered": newUnorderedBackend} {
			t.Run(name, func(t *testing.T) {
				c, ctx := s.Client(), t.Context()
				b, other := open(t, s.Client()), open(t, s.Client())
				held := mustAcquire(t, b, newLease("k", 20*time.Second))
				if got := c.Get(ctx, "k").Val(); got != redis.Unawaited+held.Owner {
					t.Fatalf("the value is %q, want the owner and the mark", got)
				}
				c.PExpire(ctx, "k", 15*time.Second)
				woken := make(chan error, 1)
				want := newLease("k", 20*time.Second)
				go func() {
					_, err := other.Wait(ctx, want)
					woken <- err
				}()
				eventually(t, "the mark is off", func() bool { return c.Get(ctx, "k").Val() == held.Owner })
				if left := c.PTTL(ctx, "k").Val(); left > 15*time.Second || left < 10*time.Second {
					t.Errorf("the lock ends in %v, want what was left", left)
				}
				again := mustAcquire(t, b, held)
				if again.Token != held.Token {
					t.Errorf("a repeated call has token %d, want %d", again.Token, held.Token)
				}
				if err := b.Renew(ctx, held); err != nil {
					t.Errorf("renew: %v", err)
				}
				mustRelease(t, b, held)
				wantWoken(t, s, "release", woken)
				mustRelease(t, other, backend.Lease{Key: "k", Owner: want.Owner, TTL: want.TTL})
			})
		}
	})
}

// If a lock is handed to a waiter and then expires, the other waiters are not notified. New callers
// may then take the lock any number of times, but only until the next waiter polls.
func TestNewcomersDoNotKeepTheQueueWaiting(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		c, b, newcomer := s.Client(), newBackend(t, s.Client()), newBackend(t, s.Client())
		polling, sent := s.Client(), new(anyScriptHook)
		polling.AddHook(sent)
		waiter := newBackend(t, polling)
		held := mustAcquire(t, b, newLease("k", 30*time.Second))
		short, want := newLease("k", 100*time.Millisecond), newLease("k", 20*time.Second)
		first := queueWaiter(t, b, c, short)
		second := queueWaiter(t, waiter, c, want)
		mustRelease(t, b, held)
		(<-first).mustGrant(t, short)
		for polls, deadline := 0, time.Now().Add(time.Minute); ; {
			if l, err := newcomer.Acquire(t.Context(), newLease("k", 30*time.Second)); err == nil {
				mustRelease(t, newcomer, l)
				if sent.seen.Swap(false) {
					polls++
				}
			}
			select {
			case got := <-second:
				releaseShortLease(t, waiter, got.mustGrant(t, want))
				return
			default:
			}
			// Allow three polls: one from before the term's end, one that may be in flight, and one
			// whose grant is lost to a stall.
			if polls > 3 || time.Now().After(deadline) {
				t.Fatalf("the second still waits, and newcomers have passed it after %d polls", polls)
			}
		}
	})
}

// anyScriptHook notes that a client has sent a script.
type anyScriptHook struct{ seen atomic.Bool }

func (w *anyScriptHook) note(cmds ...goredis.Cmder) {
	for _, cmd := range cmds {
		if cmd.Name() == "eval" || cmd.Name() == "evalsha" {
			w.seen.Store(true)
		}
	}
}

func (*anyScriptHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (w *anyScriptHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error { w.note(cmd); return next(ctx, cmd) }
}

func (w *anyScriptHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error { w.note(cmds...); return next(ctx, cmds) }
}

// If the server refuses a release, the owner keeps the lock and can go on using it.
func TestHoldGoesOnAfterARefusedRelease(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		c, b, other := s.Client(), newBackend(t, s.Client()), newBackend(t, s.Client())
		warmUp(t, b)
		held, want := mustAcquire(t, b, newLease("k", 20*time.Second)), newLease("k", 20*time.Second)
		waits := queueWaiter(t, other, c, want)
		c.Do(t.Context(), "acl", "setuser", "default", "-evalsha", "-eval")
		err := b.Release(t.Context(), held)
		c.Do(t.Context(), "acl", "setuser", "default", "+evalsha", "+eval")
		if err == nil {
			t.Fatal("a release without the right to it is done")
		}
		if err := b.Renew(t.Context(), held); err != nil {
			t.Errorf("renew: %v", err)
		}
		mustRelease(t, b, held)
		releaseShortLease(t, other, (<-waits).mustGrant(t, want))
	})
}

// A waiter does not change the value of another library's lock, or that library could not release
// it.
func TestWaiterLeavesAForeignLockAlone(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c := s.Client()
		for _, value := range []string{"theirs", "\x00", "\x00unawaited", ""} {
			c.Set(t.Context(), "k", value, 20*time.Second)
			for _, b := range []*redis.Backend{newBackend(t, s.Client()), newUnorderedBackend(t, s.Client())} {
				brief, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				want := newLease("k", time.Second)
				var got backend.Lease
				var err error
				for err == nil && got.TTL == 0 { // a hint is no grant, and may come at any time
					got, err = b.Wait(brief, want)
				}
				if !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%q: waited in vain with %v", value, err)
				}
				cancel()
				mustRelease(t, b, want)
			}
			if got := c.Get(t.Context(), "k").Val(); got != value {
				t.Errorf("%q has become %q", value, got)
			}
		}
	})
}

// A client that waited in vain and then found the lock free may still have an entry in the queue,
// which its release removes.
func TestReleaseRemovesTheEntryOfACancelledWait(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, b := s.Client(), newBackend(t, s.Client())
		warmUp(t, b)
		c.Set(t.Context(), "k", "theirs", 20*time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		want, ended := newLease("k", 20*time.Second), make(chan error, 1)
		go func() {
			_, err := b.Wait(ctx, want)
			ended <- err
		}()
		eventually(t, "it is in the queue", func() bool { return c.ZCard(t.Context(), redis.HandoffKey("k")).Val() == 1 })
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		c.Del(t.Context(), "k")
		want.Start = time.Now()
		held := mustAcquire(t, b, want)
		if c.ZCard(t.Context(), redis.HandoffKey("k")).Val() != 1 {
			t.Fatal("it is not in the queue")
		}
		mustRelease(t, b, held)
		if c.Exists(t.Context(), "k", redis.HandoffKey("k")).Val() != 0 {
			t.Error("it is in the queue after its release")
		}
	})
}

// An owner that begins with the reserved "no waiters" prefix must be rejected, since it would be
// confused with the same owner without the prefix.
func TestOwnerWithReservedPrefixIsRejected(t *testing.T) {
	b := newBackend(t, goredis.NewClient(&goredis.Options{}))
	want := newLease("k", time.Second)
	want.Owner = redis.Unawaited + want.Owner
	var invalid *backend.InvalidError
	if _, err := b.Acquire(t.Context(), want); !errors.As(err, &invalid) || invalid.Field != "Owner" {
		t.Errorf("got %v, want an InvalidError for Owner", err)
	}
}

// A middleware may release a grant and then retry the same Acquire. A delayed duplicate of the
// Release would free that second grant, so the Acquire must be refused.
func TestOwnerIsRefusedWhileACopyOfItsReleaseMayArrive(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, _ *goredis.Client, p *redistest.Proxy) {
		for repeater, c := range map[string]*goredis.Client{"the caller": redistest.NewClient(t, p.Addr), "go-redis": defaultClient(t, p.Addr)} {
			b := newBackend(t, c)
			warmUp(t, b)
			want := newLease(repeater, 20*time.Second)
			held := mustAcquire(t, b, want)
			deliver := p.KeepBack(want.Owner)
			if err := b.Release(t.Context(), held); err != nil {
				mustRelease(t, b, held)
			}
			for range 2 {
				if _, err := b.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
					t.Errorf("%s has repeated the release: got %v, want ErrHeld", repeater, err)
				}
			}
			if !deliver() {
				t.Error("the release was not kept back")
			}
		}
	})
}

func TestOwnerWhoseReleaseHadNoReplyIsForgotten(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, _ *goredis.Client, p *redistest.Proxy) {
		b := newQuietBackend(t, redistest.NewClient(t, p.Addr), redis.Options{MaxTTL: time.Second})
		want := newLease("k", 100*time.Millisecond)
		p.LoseReply(1, want.Owner)
		if err := b.Release(t.Context(), want); err == nil {
			t.Fatal("the reply was not lost")
		}
		mustRelease(t, b, want)
		eventually(t, "the owner is forgotten", func() bool { return b.OwnerStates() == 0 })
	})
}

// releaseFindsLeaseGone acquires want, calls meanwhile, and reports whether the Release finds the
// lease gone.
func releaseFindsLeaseGone(t *testing.T, b backend.Backend, want backend.Lease, meanwhile func()) bool {
	t.Helper()
	held, err := b.Acquire(t.Context(), want)
	if err != nil {
		t.Fatal(err)
	}
	meanwhile()
	r := receipt.New(t.Context())
	if err := b.Release(r, held); err != nil {
		t.Fatal(err)
	}
	return r.Gone()
}

func TestReleaseDistinguishesALossFromItsOwnRetry(t *testing.T) {
	behindProxy(t, func(t *testing.T, _ *redistest.Server, direct *goredis.Client, p *redistest.Proxy) {
		for key, o := range map[string]redis.Options{"default": {}, "reader": {}, "unordered": {Unordered: true}, "plain": {Plain: true}} {
			b := newQuietBackend(t, defaultClient(t, p.Addr), o)
			fresh := func() backend.Lease {
				want := newLease(key, 30*time.Second)
				want.Reader = key == "reader"
				return want
			}
			if releaseFindsLeaseGone(t, b, fresh(), func() {}) {
				t.Errorf("%s: a lease that was held is gone", key)
			}
			if !releaseFindsLeaseGone(t, b, fresh(), func() { direct.Del(t.Context(), key) }) {
				t.Errorf("%s: a lease that was deleted is not gone", key)
			}
			if o.Plain {
				// Without a token, Release returns nil even if another owner has the key.
				if !releaseFindsLeaseGone(t, b, fresh(), func() { direct.Set(t.Context(), key, "another", 0) }) {
					t.Errorf("%s: a lease that was taken over is not gone", key)
				}
				// Skip the check of a repeated release, since the client never repeats a
				// transaction.
				continue
			}
			want := fresh()
			var lost <-chan struct{}
			if releaseFindsLeaseGone(t, b, want, func() { lost = p.LoseReply(1, want.Owner) }) {
				t.Errorf("%s: a lease that the client has released twice is gone", key)
			}
			<-lost
		}
	})
}
