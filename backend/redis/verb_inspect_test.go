package redis_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func mustInspect(t *testing.T, b backend.Inspector, key string) backend.Inspection {
	t.Helper()
	seen, err := b.Inspect(t.Context(), key)
	if err != nil {
		t.Fatalf("inspect: %v", err)
	}
	return seen
}

func TestInspectTellsHolderAndWaiters(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b, client := newBackend(t, defaultClient(t, s.Addr)), s.Client()
		if seen := mustInspect(t, b, "job"); seen != (backend.Inspection{}) {
			t.Errorf("a free lock: %+v", seen)
		}
		held := mustAcquire(t, b, newLease("job", 20*time.Second))
		by := backend.Holder{Host: "web-3", PID: 4711, Process: "reports", Label: `"nightly" {ü}`, Since: time.Now().UTC().Truncate(0)}
		if err := b.Describe(t.Context(), held, by); err != nil {
			t.Fatal(err)
		}
		granted := make(chan backend.Lease, 2)
		for range cap(granted) {
			go func() {
				got, err := b.Wait(t.Context(), newLease("job", 20*time.Second))
				if err != nil {
					t.Errorf("wait: %v", err)
				}
				granted <- got
			}()
		}
		eventually(t, "two wait", func() bool { return mustInspect(t, b, "job").Waiting == 2 })
		seen := mustInspect(t, b, "job")
		if !seen.Held || seen.Endless || seen.Token != held.Token || seen.Left <= 0 || seen.Left > held.TTL || seen.Holder == nil || *seen.Holder != by {
			t.Errorf("got %+v by %+v; want token %d and %+v", seen, seen.Holder, held.Token, by)
		}
		key := redis.HolderKey("job")
		if life, text := client.PTTL(t.Context(), key).Val(), client.Get(t.Context(), key).Val(); life <= 0 || life > backend.DescribedFor || strings.Contains(text, held.Owner) {
			t.Errorf("the description lives for %v, and has the owner: %v", life, strings.Contains(text, held.Owner))
		}

		mustRelease(t, b, held)
		next := <-granted
		if seen := mustInspect(t, b, "job"); !seen.Held || seen.Token != next.Token || seen.Holder != nil || seen.Waiting != 1 {
			t.Errorf("got %+v by %+v; want token %d, which was not described", seen, seen.Holder, next.Token)
		}
		if err := b.Describe(t.Context(), held, by); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Describe by the holder before: %v, want ErrLost", err)
		}
		mustRelease(t, b, next)
		mustRelease(t, b, <-granted)
	})
}

// If the holder is a client that takes no tokens, Inspect must not show an earlier holder's token
// for it.
func TestInspectShowsNoTokenForAForeignLock(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b, client := newBackend(t, defaultClient(t, s.Addr)), s.Client()
		held := mustAcquire(t, b, newLease("job", 10*time.Second))
		if err := b.Describe(t.Context(), held, backend.Holder{}); err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, held)
		set := func(life time.Duration) {
			t.Helper()
			if err := client.Set(t.Context(), "job", "somebody", life).Err(); err != nil {
				t.Fatal(err)
			}
		}
		set(5 * time.Second)
		if seen := mustInspect(t, b, "job"); !seen.Held || seen.Token != 0 || seen.Holder != nil {
			t.Errorf("after a holder that was described: %+v", seen)
		}
		if err := client.Del(t.Context(), redis.HolderKey("job")).Err(); err != nil {
			t.Fatal(err)
		}
		set(5 * time.Minute)
		if seen := mustInspect(t, b, "job"); !seen.Held || seen.Token != 0 {
			t.Errorf("with a term that no lock of ours can have: %+v", seen)
		}
		set(0)
		if seen := mustInspect(t, b, "job"); !seen.Held || !seen.Endless || seen.Left != 0 {
			t.Errorf("without an expiry: %+v", seen)
		}
	})
}

func TestInspectCountsNoWaitersWithoutAQueue(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		held := mustAcquire(t, newBackend(t, defaultClient(t, s.Addr)), newLease("job", 10*time.Second))
		if seen := mustInspect(t, newUnorderedBackend(t, defaultClient(t, s.Addr)), "job"); seen.Token != held.Token || seen.Waiting != -1 {
			t.Errorf("Unordered: %+v, want token %d and nothing of waiters", seen, held.Token)
		}
		plain := newQuietBackend(t, defaultClient(t, s.Addr), redis.Options{Plain: true})
		seen := mustInspect(t, plain, "job")
		if !seen.Held || seen.Token != 0 || seen.Left <= 0 || seen.Left > held.TTL || seen.Waiting != -1 {
			t.Errorf("Plain: %+v, want it held for up to %v", seen, held.TTL)
		}
		if seen := mustInspect(t, plain, "another"); seen.Held {
			t.Errorf("Plain, a free lock: %+v", seen)
		}
		if err := plain.Describe(t.Context(), held, backend.Holder{}); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Plain: Describe: %v, want errors.ErrUnsupported", err)
		}
	})
}

func TestInspectOnAQuorumShowsHolderAndWaiters(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		q := newUndeclaredQuorum(t, redistest.Addrs(redistest.Start(t, f, 3)), &redis.Options{})
		if err := q.DeclareNew(t.Context()); err != nil {
			t.Fatal(err)
		}
		held := mustAcquireRetrying(t, q, newLease("job", 20*time.Second))
		by := backend.Holder{Host: "web-3"}
		if err := retryWhileUnknown(t, func() error { return q.Describe(t.Context(), held, by) }); err != nil {
			t.Fatal(err)
		}
		left := make(chan struct{})
		want := newLease("job", 20*time.Second)
		go func() {
			defer close(left)
			for t.Context().Err() == nil {
				hint, err := q.Wait(t.Context(), want)
				if err != nil {
					return
				}
				want.Ticket = hint.Ticket
				if _, err := q.Acquire(t.Context(), want); err == nil {
					return
				}
			}
		}()
		eventually(t, "one waits", func() bool { return mustInspect(t, q, "job").Waiting == 1 })
		seen := mustInspect(t, q, "job")
		if !seen.Held || seen.Token != held.Token || seen.Left <= 0 || seen.Holder == nil || *seen.Holder != by {
			t.Errorf("got %+v by %+v; want token %d and %+v", seen, seen.Holder, held.Token, by)
		}
		mustRelease(t, q, held)
		<-left
		if seen := mustInspect(t, q, "job"); !seen.Held || seen.Token <= held.Token || seen.Holder != nil {
			t.Errorf("got %+v by %+v; want a later token, which was not described", seen, seen.Holder)
		}
		mustRelease(t, q, want)
	})
}

// A user who may hold locks may also describe and inspect them. A user who may not read the queue
// does not get the number of waiters.
func TestInspectNeedsNoMoreRights(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		servers := redistest.Start(t, f, 1)
		for waiting, rights := range map[int][]string{0: queueRights, -1: queueRights[:1]} {
			as := createUser(t, servers, slices.Concat(scriptRights, rights, []string{"~*"})...)
			b := backendAsUser(t, servers[0], nil, as)
			held := mustAcquire(t, b, newLease("job", 10*time.Second))
			if err := b.Describe(t.Context(), held, backend.Holder{Host: "web-3"}); err != nil {
				t.Errorf("Describe: %v", err)
			}
			if seen := mustInspect(t, b, "job"); seen.Holder == nil || seen.Waiting != waiting {
				t.Errorf("got %+v, want a description, and %d waiting", seen, waiting)
			}
			mustRelease(t, b, held)
		}
	})
}
