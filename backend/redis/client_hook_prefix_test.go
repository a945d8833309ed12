package redis_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// These replies make a client repeat its request. If a hook prefixed the repeated request's key
// twice, or not at all, the request would use the wrong key, and succeed while another owner holds
// the lock.

const (
	readOnlyReply = "READONLY You can't write against a read only replica."
	loadingReply  = "LOADING for a moment"
)

// addPrefixAndRefuser adds a prefix and a refusingHook to c.
func addPrefixAndRefuser(c goredis.UniversalClient) *refusingHook {
	refuser := new(refusingHook)
	c.AddHook(prefixHook("app:"))
	c.AddHook(refuser)
	return refuser
}

// skipWaitForRecord spares a backend the wait that begins with its new record, which has the hook's prefix.
func skipWaitForRecord(t *testing.T, s *redistest.Server) {
	t.Helper()
	if err := redis.DeclareDisposable(t.Context(), s.Client()); err != nil {
		t.Fatal(err)
	}
}

func holdForAMinute(t *testing.T, b *redis.Backend, key string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), newLease(key, time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return held
}

// wantHeldAfterRetry tries to acquire a held key, and makes the first request fail with reply. It
// checks that the repeated request gets ErrHeld.
func wantHeldAfterRetry(t *testing.T, b *redis.Backend, key string, refuser *refusingHook, command, reply string) {
	t.Helper()
	refuser.refuseNext(command, reply)
	if _, err := b.Acquire(t.Context(), newLease(key, time.Minute)); !errors.Is(err, backend.ErrHeld) || !refuser.hasRefused() {
		t.Errorf("%s after %q: got %v, want ErrHeld at the second request", command, reply, err)
	}
}

func TestHookPrefixIsAddedOnceAfterAReplicaRefuses(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := defaultClient(t, s.Addr)
		refuser := addPrefixAndRefuser(c)
		scripted := newQuietBackend(t, c, redis.Options{MaxTTL: time.Minute})
		skipWaitForRecord(t, s)
		holdForAMinute(t, scripted, "scripted")
		wantHeldAfterRetry(t, scripted, "scripted", refuser, "evalsha", readOnlyReply)

		plain := newQuietBackend(t, c, redis.Options{MaxTTL: time.Minute, Plain: true})
		held := holdForAMinute(t, plain, "plain")
		refuser.refuseNext("pttl", readOnlyReply)
		if seen, err := plain.Inspect(t.Context(), "plain"); err != nil || !seen.Held || !refuser.hasRefused() {
			t.Errorf("Inspect: got %+v and %v, want a held lock at the second request", seen, err)
		}
		refuser.refuseNext("exec", readOnlyReply)
		if err := plain.Renew(t.Context(), held); err != nil || !refuser.hasRefused() {
			t.Errorf("Renew: got %v, want success in the second transaction", err)
		}
		wantHeldAfterRetry(t, plain, "plain", refuser, "set", readOnlyReply)
	})
}

func TestHookPrefixIsAddedOnceAfterARingRetries(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		refuser := new(refusingHook)
		type hooks = []goredis.Hook
		a, b := prefixHook("a:"), prefixHook("b:")
		for name, c := range map[string]struct {
			whole, shard hooks
			prefix       string
		}{
			"in place":                   {nil, hooks{a, refuser}, "a:"},
			"tidy":                       {nil, hooks{restoringHook{a}, refuser}, "a:"},
			"copying":                    {nil, hooks{copyingHook{a}, refuser}, "a:"},
			"skipped at first":           {nil, hooks{refuser, a}, "a:"},
			"two, one skipped at first":  {nil, hooks{a, refuser, b}, "b:a:"},
			"in place and tidy":          {nil, hooks{a, restoringHook{b}, refuser}, "b:a:"},
			"whole, in place":            {hooks{a}, hooks{refuser}, "a:"},
			"whole, tidy":                {hooks{restoringHook{a}}, hooks{refuser}, "a:"},
			"whole, copying":             {hooks{copyingHook{a}}, hooks{refuser}, "a:"},
			"whole and in place":         {hooks{a}, hooks{b, refuser}, "b:a:"},
			"whole and tidy":             {hooks{a}, hooks{restoringHook{b}, refuser}, "b:a:"},
			"whole and skipped at first": {hooks{a}, hooks{refuser, b}, "b:a:"},
			"equal prefixes, in place":   {hooks{a}, hooks{a, refuser}, "a:a:"},
			"equal prefixes, tidy":       {hooks{a}, hooks{restoringHook{a}, refuser}, "a:a:"},
		} {
			t.Run(name, func(t *testing.T) {
				ring := hookedRing(t, s, c.shard...)
				for _, hook := range c.whole {
					ring.AddHook(hook)
				}
				// A wrapper's requests are not pipelined, so the Ring retries them.
				locks := newQuietBackend(t, wrappedClient{ring}, redis.Options{MaxTTL: time.Minute})
				skipWaitForRecord(t, s)
				holdForAMinute(t, locks, name)
				wantHeldAfterRetry(t, locks, name, refuser, "evalsha", loadingReply)
				if s.Look().Exists(t.Context(), c.prefix+name).Val() != 1 {
					t.Errorf("the lock lacks the prefix %q", c.prefix)
				}
			})
		}
	})
}

func TestTokensKeyIsPrefixedOnceAfterARingRetries(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		refuser := new(refusingHook)
		ring := hookedRing(t, s, prefixHook("app:"), refuser)
		tokens, err := redis.NewTokens(ring)
		if err != nil {
			t.Fatal(err)
		}
		refuser.refuseNext("eval", loadingReply)
		if _, err := tokens.Next(t.Context(), "k", 0); err != nil || !refuser.hasRefused() {
			t.Errorf("got %v, want a token at the second request", err)
		}
		if twice := s.Look().Keys(t.Context(), "app:app:*").Val(); len(twice) > 0 {
			t.Errorf("got the keys %q", twice)
		}
	})
}

// checkPrefixOnceOnCluster checks that a repeated request gets a hook's prefix exactly once. It
// tries a hook on the whole client, which sees the backend's retries, and a hook on each node,
// which also sees the redirections of go-redis.
func checkPrefixOnceOnCluster(t *testing.T, c *redistest.Cluster) {
	const key = "{prefixed}job"
	whole := goredis.NewClusterClient(longTimeoutClusterOptions(c.Masters[0].Addr))
	refuser := addPrefixAndRefuser(whole)
	b := newBackendWithOptions(t, whole, &redis.Options{MaxTTL: time.Minute})
	holdForAMinute(t, b, key)
	wantHeldAfterRetry(t, b, key, refuser, "evalsha", "TRYAGAIN Multiple keys request during rehashing of slot")

	var stale []*redis.Backend
	for i, hook := range []goredis.Hook{prefixHook("app:"), restoringHook{"app:"}} {
		// Try both paths: the backend sends requests one by one through a wrapped client, and in
		// pipelines through a bare client.
		for j, wrap := range []bool{false, true} {
			byNode := goredis.NewClusterClient(longTimeoutClusterOptions(c.Masters[0].Addr))
			byNode.OnNewNode(func(node *goredis.Client) { node.AddHook(hook) })
			var client goredis.UniversalClient = byNode
			if wrap {
				client = wrappedClient{byNode}
			}
			b := newBackendWithOptions(t, client, &redis.Options{MaxTTL: time.Minute})
			// Take a lock, so that the client loads the slot map before the slot moves.
			holdForAMinute(t, b, fmt.Sprint(key, "-before", i, j))
			stale = append(stale, b)
		}
	}
	move := c.Migrate(key)
	move.Keys(nil)
	move.End()
	holdForAMinute(t, b, key+"-after") // load the script on the slot's new master
	for i, b := range stale {
		if _, err := b.Acquire(t.Context(), newLease(key, time.Minute)); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("client %d after MOVED: got %v, want ErrHeld", i, err)
		}
	}
}

// A hook's prefix moves a lock's key to another slot, but not its auxiliary keys, whose hash tag is
// the original key. The error must suggest two remedies, and both must work.
func TestPrefixHookOnAClusterGetsAdvice(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		addrs := redistest.Addrs(redistest.StartCluster(t, f, 3, 0).DeclareNew().Masters)
		connect := func() *goredis.ClusterClient {
			return goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: addrs, DialTimeout: redistest.Patience, ReadTimeout: redistest.Patience})
		}
		hooked := connect()
		hooked.AddHook(prefixHook("app:"))
		b := newBackendWithOptions(t, hooked, nil)
		_, err := b.Acquire(t.Context(), newLease("k", 20*time.Second))
		for _, text := range []string{"backend.Prefix", "hash tag", "CROSSSLOT"} {
			wantCause(t, "acquire", err, text)
		}
		mustAcquire(t, b, newLease("{job}", 20*time.Second))
		if _, err := backend.Prefix("app:")(newBackendWithOptions(t, connect(), nil)).Acquire(t.Context(), newLease("k", 20*time.Second)); err != nil {
			t.Error(err)
		}
	})
}

// The server also has a record without the prefix, from other programs. That record is in order.
func TestFirstLockBehindAPrefixHookUsesThePrefixedRecord(t *testing.T) {
	newHookedBackend := func(t *testing.T, s *redistest.Server) *redis.Backend {
		c := defaultClient(t, s.Addr)
		c.AddHook(prefixHook("app:"))
		return newBackend(t, c)
	}
	t.Run("after a restart", func(t *testing.T) {
		onRealServer(t, func(t *testing.T, s *redistest.Server) {
			record := s.Look().Keys(t.Context(), "*record").Val()[0]
			if err := s.Look().Rename(t.Context(), record, "app:"+record).Err(); err != nil {
				t.Fatal(err)
			}
			s.Restart()
			_, err := newHookedBackend(t, s.DeclareNew()).Acquire(t.Context(), newLease("k", 20*time.Second))
			if _, isQuarantined := errors.AsType[*redis.QuarantineError](err); !isQuarantined {
				t.Errorf("got %v, want a quarantine", err)
			}
		}, redistest.Durable()...)
	})
	t.Run("on a healthy server", func(t *testing.T) {
		onRealServer(t, func(t *testing.T, s *redistest.Server) {
			b := newHookedBackend(t, s)
			mustAcquire(t, b, newLease("first", 20*time.Second))
			b.IdentifyServers(t.Context())
			mustAcquire(t, b, newLease("second", 20*time.Second))
		})
	})
}
