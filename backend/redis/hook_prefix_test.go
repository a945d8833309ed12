package redis_test

import (
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A request that got a hook's prefix twice would find a free key, while another owner holds the lock.

const (
	readOnlyReply = "READONLY You can't write against a read only replica."
	loadingReply  = "LOADING for a moment"
)

// withPrefix adds a prefix and a refusingHook to c.
func withPrefix(c goredis.UniversalClient) *refusingHook {
	refuser := new(refusingHook)
	c.AddHook(prefixHook("app:"))
	c.AddHook(refuser)
	return refuser
}

func holdForAMinute(t *testing.T, b *redis.Backend, key string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), lease(key, time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return held
}

// staysHeld checks an attempt at a held key, whose first request gets reply.
func staysHeld(t *testing.T, b *redis.Backend, key string, refuser *refusingHook, command, reply string) {
	t.Helper()
	refuser.refuseNext(command, reply)
	if _, err := b.Acquire(t.Context(), lease(key, time.Minute)); !errors.Is(err, backend.ErrHeld) || !refuser.done() {
		t.Errorf("%s after %q: got %v, want ErrHeld at the second request", command, reply, err)
	}
}

func TestOnePrefixAfterAReplicaHasRefused(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := defaultClient(t, s.Addr)
		refuser := withPrefix(c)
		scripted := silent(t, c, redis.Options{MaxTTL: time.Minute})
		holdForAMinute(t, scripted, "scripted")
		staysHeld(t, scripted, "scripted", refuser, "evalsha", readOnlyReply)

		plain := silent(t, c, redis.Options{MaxTTL: time.Minute, Plain: true})
		held := holdForAMinute(t, plain, "plain")
		refuser.refuseNext("pttl", readOnlyReply)
		if seen, err := plain.Inspect(t.Context(), "plain"); err != nil || !seen.Held || !refuser.done() {
			t.Errorf("Inspect: got %+v and %v, want a held lock at the second request", seen, err)
		}
		refuser.refuseNext("exec", readOnlyReply)
		if err := plain.Renew(t.Context(), held); err != nil || !refuser.done() {
			t.Errorf("Renew: got %v, want success in the second transaction", err)
		}
		staysHeld(t, plain, "plain", refuser, "set", readOnlyReply)
	})
}

func TestOnePrefixAfterARetryOfARing(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		ring, refuser := hookedRing(t, s)
		b := silent(t, wrapped{ring}, redis.Options{MaxTTL: time.Minute}) // its requests go alone, so the Ring retries them
		holdForAMinute(t, b, "k")
		staysHeld(t, b, "k", refuser, "evalsha", loadingReply)

		tokens, err := redis.NewTokens(ring)
		if err != nil {
			t.Fatal(err)
		}
		refuser.refuseNext("eval", loadingReply)
		if _, err := tokens.Next(t.Context(), "k", 0); err != nil || !refuser.done() {
			t.Errorf("got %v, want a token at the second request", err)
		}
		if twice := s.Look().Keys(t.Context(), "app:app:*").Val(); len(twice) > 0 {
			t.Errorf("got the keys %q", twice)
		}
	})
}

// onePrefixOnACluster has a hook on the whole client, which sees our repetitions, and one on each node,
// which sees the redirections of go-redis too.
func onePrefixOnACluster(t *testing.T, c *redistest.Cluster) {
	const key = "{prefixed}job"
	whole := goredis.NewClusterClient(patientCluster(c.Masters[0].Addr))
	refuser := withPrefix(whole)
	b := overWith(t, whole, &redis.Options{MaxTTL: time.Minute})
	holdForAMinute(t, b, key)
	staysHeld(t, b, key, refuser, "evalsha", "TRYAGAIN Multiple keys request during rehashing of slot")

	byNode := goredis.NewClusterClient(patientCluster(c.Masters[0].Addr))
	byNode.OnNewNode(func(node *goredis.Client) { node.AddHook(prefixHook("app:")) })
	stale := overWith(t, byNode, &redis.Options{MaxTTL: time.Minute})
	holdForAMinute(t, stale, key+"-before") // the client learns the slots
	move := c.Migrate(key)
	move.Keys(nil)
	move.End()
	holdForAMinute(t, b, key+"-after") // the other node learns the script
	if _, err := stale.Acquire(t.Context(), lease(key, time.Minute)); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("after MOVED: got %v, want ErrHeld", err)
	}
}
