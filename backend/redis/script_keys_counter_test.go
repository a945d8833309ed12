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

const (
	shortLife = 10 * time.Minute
	keptShort = shortLife + time.Hour/4 // with a MaxTTL of an hour
	keptLong  = 24 * time.Hour
)

func shortLived() redis.Options { return redis.Options{CounterLife: shortLife, MaxTTL: time.Hour} }

// wantCounterLife allows five minutes for terms and for a slow machine.
func wantCounterLife(t *testing.T, c goredis.Cmdable, key string, want time.Duration, after string) {
	t.Helper()
	got, err := c.PTTL(t.Context(), redis.CounterKey(key)).Result()
	if err != nil || (got-want).Abs() > 5*time.Minute {
		t.Errorf("after %s, the counter has %v left (%v), want %v", after, got, err, want)
	}
}

func TestCounterLifeIsValidated(t *testing.T) {
	c := defaultClient(t, "127.0.0.1:0")
	for life, valid := range map[time.Duration]bool{
		0: true, time.Minute: true, keptLong: true, -1: false, time.Minute - 1: false, keptLong + 1: false,
	} {
		o := &redis.Options{CounterLife: life}
		_, one := redis.New(c, o)
		_, several := redis.NewQuorum([]goredis.UniversalClient{c}, o)
		for _, err := range []error{one, several} {
			if bad, _ := errors.AsType[*backend.InvalidError](err); valid != (err == nil) || !valid && (bad == nil || bad.Field != "CounterLife") {
				t.Errorf("CounterLife %v: got %v, want valid: %v", life, err, valid)
			}
		}
	}
}

// Each protocol has its own script for a release.
func TestReleaseShortensTheCounter(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		for _, protocol := range []string{"handoff", "scripted", "tickets"} {
			t.Run(protocol, func(t *testing.T) {
				o := shortLived()
				o.Unordered = protocol != "handoff"
				b := silent(t, defaultClient(t, s.Addr), o)
				if protocol == "tickets" {
					b.UseTicketQueue()
				}
				shortensCounters(t, b, s.Client(), protocol)
			})
		}
	})
}

func TestReleaseShortensTheCounterInACluster(t *testing.T) {
	clusters(t, 3, 0, func(t *testing.T, c *redistest.Cluster) {
		client := goredis.NewClusterClient(patientCluster(c.Owner("k").Addr))
		t.Cleanup(func() { client.Close() })
		shortensCounters(t, silent(t, client, shortLived()), client, "k")
	})
}

func shortensCounters(t *testing.T, b *redis.Backend, c goredis.Cmdable, key string) {
	for range 2 { // the second time, the backend knows the server's native command
		held := mustAcquire(t, b, lease(key, time.Minute))
		wantCounterLife(t, c, key, keptLong, "a grant")
		mustRelease(t, b, lease(key, time.Minute))
		wantCounterLife(t, c, key, keptLong, "the release of another owner")
		mustRelease(t, b, held)
		wantCounterLife(t, c, key, keptShort, "a release")
	}

	held := mustAcquire(t, b, lease(key, time.Minute))
	mustPark(t, b, held, 72*time.Hour)
	wantCounterLife(t, c, key, 72*time.Hour+keptLong, "a park")
	mustRelease(t, b, held)
	wantCounterLife(t, c, key, keptShort, "the release of a park")

	held = mustAcquire(t, b, lease(key, time.Minute))
	held.Token = 0 // as if the reply was lost
	mustRelease(t, b, held)
	wantCounterLife(t, c, key, keptShort, "a release with a tombstone")

	held = mustAcquire(t, b, lease(key, time.Minute))
	c.Del(t.Context(), key)
	mustRelease(t, b, held)
	wantCounterLife(t, c, key, keptLong, "the release of a lock that was gone")

	for _, floor := range []struct{ ahead, want time.Duration }{{5 * time.Hour, 5*time.Hour + keptShort}, {1000 * time.Hour, keptLong}} {
		want := lease(key, time.Minute)
		want.Token = backend.Token(time.Now().Add(floor.ahead).UnixMicro())
		mustRelease(t, b, mustAcquire(t, b, want))
		wantCounterLife(t, c, key, floor.want, fmt.Sprint("the release of a token that is ahead by ", floor.ahead))
	}

	held = mustAcquire(t, b, lease(key, time.Minute))
	c.Del(t.Context(), redis.CounterKey(key))
	c.LPush(t.Context(), redis.CounterKey(key), "another program's")
	mustRelease(t, b, held)
	if c.Exists(t.Context(), key).Val() != 0 || c.PTTL(t.Context(), redis.CounterKey(key)).Val() != -1 {
		t.Error("with a list in place of the counter, the lock stays or the list expires")
	}
}

// A quorum raises a node's counter to the token of a node whose clock is ahead.
func TestCounterOutlivesTheTokenOfAnotherNode(t *testing.T) {
	trio(t, func(t *testing.T, servers []*redistest.Server) {
		o := shortLived()
		q := strangers(t, redistest.Addrs(servers), &o)
		declare(t, q)
		ahead := time.Now().Add(5 * time.Hour).UnixMicro()
		for _, s := range servers[:2] {
			s.Client().Set(t.Context(), redis.CounterKey("k"), ahead, keptLong)
		}
		held := mustInsist(t, q, lease("k", time.Minute))
		for _, s := range servers {
			eventually(t, "the node has the token", func() bool {
				_ = q.Renew(t.Context(), held)
				return s.Look().Get(t.Context(), redis.CounterKey("k")).Val() == fmt.Sprint(int64(held.Token))
			})
		}
		mustRelease(t, q, held)
		for _, s := range servers {
			eventually(t, "the release arrives", func() bool { return s.Look().Exists(t.Context(), "k").Val() == 0 })
			wantCounterLife(t, s.Look(), "k", 5*time.Hour+keptShort, "a release")
		}
	})
}

// Inspect and Revoke need the counter's full life to recognize the next holder's token.
func TestPassedLockKeepsItsCounter(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		b, c := silent(t, defaultClient(t, s.Addr), shortLived()), s.Client()
		held, passed := mustAcquire(t, b, lease("k", time.Minute)), make(chan backend.Lease)
		go func() {
			got, _ := b.Wait(t.Context(), lease("k", time.Hour)) // a late waiter asks again, and sets the same life
			passed <- got
		}()
		eventually(t, "the waiter joins", func() bool { return c.ZCard(t.Context(), redis.HandoffKey("k")).Val() == 1 })
		mustRelease(t, b, held)
		next := <-passed
		wantCounterLife(t, c, "k", keptLong+time.Hour, "a hand-over")
		next.TTL = time.Minute
		next = mustAcquire(t, b, next) // the passed term may be over on a slow machine
		mustRelease(t, b, next)
		wantCounterLife(t, c, "k", keptShort, "the last release")
	})
}

func TestReleaseLeavesTheCounterByDefault(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		for _, life := range []time.Duration{0, keptLong} {
			b := silent(t, defaultClient(t, s.Addr), redis.Options{CounterLife: life})
			held := mustAcquire(t, b, lease("k", time.Second*30))
			mustPark(t, b, held, time.Hour)
			mustRelease(t, b, held)
			wantCounterLife(t, s.Client(), "k", time.Hour+keptLong, "a release")
		}
	})
}
