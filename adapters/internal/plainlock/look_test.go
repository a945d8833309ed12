package plainlock_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestAtMostFourLooksAreUnderWay(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := goredis.NewClient(&goredis.Options{Addr: s.Addr, ReadTimeout: time.Minute})
		defer c.Close()
		mustSucceed(t, lock(c, "earlier", time.Hour, 1))
		s.Restart()
		wantPause(t, lock(c, "k", time.Hour, 1))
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

// tenantHook prefixes the key of each GET with the tenant of its context.
type tenantHook struct{ commandHook }

func (tenantHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if cmd.Name() == "get" {
			cmd.Args()[1] = fmt.Sprint(ctx.Value(tenantKey{}), ":", cmd.Args()[1])
		}
		return next(ctx, cmd)
	}
}

func TestOneLookServesAllTriesThatWait(t *testing.T) {
	const tenants = 200
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := restartUnder(t, s)
	plainlock.Idle(c, plainlock.MaxPause)
	job := plainlock.Grant{Script: "return 1", Keys: []string{"job"}, Expiry: time.Hour}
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
			reply, err := job.Run(context.WithValue(t.Context(), tenantKey{}, tenant), c).Result()
			if isTaken && reply != int64(0) || !isTaken && !errors.Is(err, plainlock.ErrPausedAfterIdling) {
				t.Errorf("tenant %d, whose key is taken: %v; got %v and the error %v", tenant, isTaken, reply, err)
			}
		})
	}
	time.Sleep(2 * plainlock.LookInterval) // after which other tries would have given up
	sendOneLook(tenants)
	tries.Wait()
}

func TestContextEndsALookThatGetsNoConnection(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := goredis.NewClient(&goredis.Options{Addr: s.Addr, PoolSize: 1, PoolTimeout: time.Hour})
	defer c.Close()
	mustSucceed(t, lockWithRedislock(c, "earlier", time.Hour, 1))
	s.Restart()
	wantPause(t, lockWithRedislock(c, "k", time.Hour, 1))
	only := c.Conn()
	defer only.Close()
	mustSucceed(t, only.Ping(t.Context()).Err())

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantPause(t, plainlock.Grant{Script: "return 1", Keys: []string{"k"}, Expiry: time.Hour}.Run(ctx, c).Err())
}
