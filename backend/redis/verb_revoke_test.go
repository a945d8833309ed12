package redis_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// The first waiter gets the lock when the revoked term is over. The revoked holder never gets it
// back.
func TestRevokeEndsAHoldOnAServer(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		const term = 6 * time.Second // the checks below must end within it, on a busy machine too
		b, client := newBackend(t, defaultClient(t, s.Addr)), s.Client()
		held := mustAcquire(t, b, newLease("job", term))
		next, waits := make(chan time.Time, 1), newLease("job", 20*time.Second)
		go func() {
			got, err := b.Wait(t.Context(), waits)
			if err != nil || got.Token <= held.Token {
				t.Errorf("wait: token %d after %d, %v", got.Token, held.Token, err)
			}
			next <- time.Now()
		}()
		eventually(t, "one waits", func() bool { return mustInspect(t, b, "job").Waiting == 1 })
		for range 2 { // repeat the call, as after a lost reply
			if left, err := b.Revoke(t.Context(), "job", held.Token); err != nil || left <= 0 || left > term {
				t.Fatalf("revoke: %v, %v", left, err)
			}
		}
		if seen := mustInspect(t, b, "job"); !seen.Revoked || seen.Token != held.Token || seen.Waiting != 1 {
			t.Errorf("got %+v, want it revoked", seen)
		}
		if client.ZScore(t.Context(), redis.TombsKey("job"), redis.Unawaited+held.Owner).Err() != nil {
			t.Error("the old owner has no tombstone")
		}
		if err := b.Renew(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("renew: %v, want ErrLost", err)
		}
		if err := b.Release(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("release: %v, want ErrLost", err)
		}
		if at := <-next; at.Before(held.Until()) {
			t.Errorf("the next one had the lock %v before the end of the holder's validity", held.Until().Sub(at))
		}
		if _, err := b.Revoke(t.Context(), "job", held.Token); !errors.Is(err, backend.ErrLost) {
			t.Errorf("revoke of a hold that is over: %v, want ErrLost", err)
		}
		mustRelease(t, b, waits)
		if _, err := b.Acquire(t.Context(), held); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a late acquire of the old holder: %v, want ErrHeld", err)
		}
	})
}

// Revoke does not touch a lock that has no token, such as a lock that another kind of client has
// set, or a key without an expiry.
func TestRevokeSparesOtherLocks(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b, client := newBackend(t, defaultClient(t, s.Addr)), s.Client()
		held := mustAcquire(t, b, newLease("job", 10*time.Second))
		if err := b.Describe(t.Context(), held, backend.Holder{}); err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, held)
		if err := client.Set(t.Context(), "job", "somebody", 10*time.Second).Err(); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Revoke(t.Context(), "job", held.Token); !errors.Is(err, backend.ErrLost) {
			t.Errorf("another client's lock: %v, want ErrLost", err)
		}
		if err := client.Persist(t.Context(), "job").Err(); err != nil {
			t.Fatal(err)
		}
		_, err := b.Revoke(t.Context(), "job", held.Token)
		if err == nil || errors.Is(err, backend.ErrLost) || !strings.Contains(err.Error(), "delete it") {
			t.Errorf("a lock without an expiry: %v, want what to do", err)
		}
		if got := client.Get(t.Context(), "job").Val(); got != "somebody" {
			t.Errorf("the lock has the value %q", got)
		}
		plain := newQuietBackend(t, defaultClient(t, s.Addr), redis.Options{Plain: true})
		if _, err := plain.Revoke(t.Context(), "job", held.Token); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Plain: %v, want errors.ErrUnsupported", err)
		}
	})
}

// One server of three is dead. The holder loses the lock, and the next one gets it in time.
func TestRevokeEndsAHoldOnAQuorum(t *testing.T) {
	t.Parallel()
	effort.Full(t, "clusters, rings and quorums of Redis")
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		servers := redistest.Start(t, f, 3)
		q := newUndeclaredQuorum(t, redistest.Addrs(servers), &redis.Options{})
		if err := q.DeclareNew(t.Context()); err != nil {
			t.Fatal(err)
		}
		held := mustAcquireRetrying(t, q, newLease("job", 10*time.Second))
		held.Start = time.Now()
		// The renewal puts the lock on all servers.
		if err := retryWhileUnknown(t, func() error { return q.Renew(t.Context(), held) }); err != nil {
			t.Fatal(err)
		}
		servers[0].Kill()
		var left time.Duration
		err := retryWhileUnknown(t, func() (err error) {
			left, err = q.Revoke(t.Context(), "job", held.Token)
			return err
		})
		over := time.Now().Add(left)
		if err != nil || over.Before(held.Until()) {
			t.Fatalf("revoke: %v, %v", left, err)
		}
		if err := retryWhileUnknown(t, func() error { return q.Renew(t.Context(), held) }); !errors.Is(err, backend.ErrLost) {
			t.Errorf("renew: %v, want ErrLost", err)
		}
		for {
			next := newLease("job", 3*time.Second)
			_, err := q.Acquire(t.Context(), next)
			if err == nil {
				if time.Now().Before(held.Until()) {
					t.Error("two hold the lock")
				}
				mustRelease(t, q, next)
				return
			}
			if time.Since(over) > time.Minute {
				t.Fatalf("nobody gets the lock after the revoked term: %v", err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	})
}
