package plainlock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestAtMostFourLooksAreUnderWay(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := pausedClient(t, s, goredis.Options{ReadTimeout: time.Minute})
		mustSucceed(t, lock(s.Client(), "k", time.Hour, 1))
		busy := func() uint32 { stats := c.PoolStats(); return stats.TotalConns - stats.IdleConns }
		s.Freeze()
		var slow sync.WaitGroup
		for begun := range uint32(4) {
			slow.Go(func() { _ = lock(c, "k", time.Hour, 1) })
			for busy() <= begun {
				time.Sleep(time.Millisecond)
			}
		}
		fifth, used := lock(c, "k", time.Hour, 1), busy()
		s.Thaw()
		slow.Wait()
		if wantPause(t, fifth); used != 4 {
			t.Errorf("got %d connections in use, want 4", used)
		}
	})
}

type tenantKey struct{}

// tenantHook prefixes the key of each GET with the tenant of its context, and restores it afterwards.
type tenantHook struct{ commandHook }

func (tenantHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if cmd.Name() == "get" {
			key := cmd.Args()[1]
			cmd.Args()[1] = fmt.Sprint(ctx.Value(tenantKey{}), ":", key)
			defer func() { cmd.Args()[1] = key }()
		}
		return next(ctx, cmd)
	}
}

func TestOneLookServesAllTriesThatWait(t *testing.T) {
	const tenants = 200
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := restartUnder(t, s)
	plainlock.Idle(c, plainlock.MaxPause)
	job := grantOf("job")
	wantPause(t, job.Run(t.Context(), c).Err())
	c.AddHook(tenantHook{})
	sendOneLook := plainlock.HoldLooks(c)

	var tries sync.WaitGroup
	for tenant := range tenants {
		isTaken := tenant%2 == 0
		if isTaken {
			mustSucceed(t, s.Look().Set(t.Context(), fmt.Sprint(tenant, ":job"), "another host", time.Hour).Err())
		}
		tries.Go(func() {
			err := job.Run(context.WithValue(t.Context(), tenantKey{}, tenant), c).Err()
			if isTaken && err != plainlock.ErrSeenTaken || !isTaken && err != plainlock.ErrPausedAfterIdling {
				t.Errorf("tenant %d, whose key is taken: %v; got the error %v", tenant, isTaken, err)
			}
		})
	}
	time.Sleep(2 * plainlock.LookInterval) // after which other tries would have given up
	sendOneLook(tenants)
	tries.Wait()
}

func TestContextEndsALookThatGetsNoConnection(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := pausedClient(t, s, goredis.Options{PoolSize: 1, PoolTimeout: time.Hour})
	only := c.Conn()
	defer only.Close()
	mustSucceed(t, only.Ping(t.Context()).Err())

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantPause(t, grantOf("k").Run(ctx, c).Err())
}

// pausedClient returns a client with the given options, whose guard has begun a pause.
func pausedClient(t *testing.T, s *redistest.Server, o goredis.Options) *goredis.Client {
	o.Addr = s.Addr
	c := goredis.NewClient(&o)
	t.Cleanup(func() { c.Close() })
	mustSucceed(t, lockWithRedislock(c, "earlier", time.Hour, 1))
	s.Restart()
	wantPause(t, lockWithRedislock(c, "k", time.Hour, 1))
	return c
}

func TestLookWithoutAReplyGivesItsConnectionBack(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := pausedClient(t, s, goredis.Options{ReadTimeout: -1, ContextTimeoutEnabled: true, PoolSize: 1})
	s.Freeze()
	defer s.Thaw()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantPause(t, grantOf("k").Run(ctx, c).Err())
	for deadline := time.Now().Add(time.Minute); c.PoolStats().TotalConns > 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the look still has its connection")
		}
	}
}

func TestGetThatGivesUpIsNoFailureAndKeepsItsKey(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := pausedClient(t, s, goredis.Options{})
	c.AddHook(commandHook(func(_ goredis.Cmder, send func() error) error {
		err := send()
		if err != nil {
			t.Errorf("a hook got the error %v", err)
		}
		return err
	}))
	c.AddHook(tenantHook{})
	mustSucceed(t, s.Look().Set(t.Context(), "1:k", "another host", time.Hour).Err())
	sendOneLook := plainlock.HoldLooks(c)
	wantPause(t, grantOf("k").Run(context.WithValue(t.Context(), tenantKey{}, 1), c).Err())
	sendOneLook(1)
	if stats := s.Look().Info(t.Context(), "stats").Val(); !strings.Contains(stats, "keyspace_hits:1\r") {
		t.Error("the GET has not found its tenant's key")
	}
}

func TestAllKeysOfATryShareALook(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := restartUnder(t, s)
	plainlock.Idle(c, plainlock.MaxPause)
	wantPause(t, grantOf("a").Run(t.Context(), c).Err())
	mustSucceed(t, s.Look().Set(t.Context(), "c", "another host", time.Hour).Err())
	go plainlock.HoldLooks(c)(3)
	if err := grantOf("a", "b", "c").Run(t.Context(), c).Err(); err != plainlock.ErrSeenTaken {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestClosingTheClientEndsAWait(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		plainlock.Idle(c, plainlock.MaxPause)
		looks := beforeEachLook(c, func(int32) { c.Close() })
		if err := lock(c, "k", time.Hour, 1); !errors.Is(err, goredis.ErrClosed) || looks.Load() != 1 {
			t.Errorf("got %v after %d looks, want ErrClosed after one", err, looks.Load())
		}
	})
}

func grantOf(keys ...string) plainlock.Grant {
	return plainlock.Grant{Script: "return 1", Keys: keys, Expiry: time.Hour}
}
