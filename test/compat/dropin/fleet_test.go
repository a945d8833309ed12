package dropin

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	oldlock "github.com/bsm/redislock"
	oldsync "github.com/go-redsync/redsync/v4"
	oldredis "github.com/go-redsync/redsync/v4/redis"
	oldpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis"
	"github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func oldRedsync(servers []*redistest.Server) *oldsync.Redsync {
	var pools []oldredis.Pool
	for _, s := range servers {
		pools = append(pools, oldpool.NewPool(s.Client()))
	}
	return oldsync.New(pools...)
}

func newRedsync(servers []*redistest.Server) *redsync.Redsync {
	var pools []redis.Pool
	for _, s := range servers {
		pools = append(pools, goredis.NewPool(s.Client()))
	}
	return redsync.New(pools...)
}

// runUnderLockFunc waits for the lock, calls work, and returns the error from releasing the lock.
// If it gives up waiting, it does not call work.
type runUnderLockFunc func(ctx context.Context, work func()) error

type anyMutex interface {
	LockContext(context.Context) error
	Unlock() (bool, error)
}

func redsyncRunner(m anyMutex) runUnderLockFunc {
	return func(ctx context.Context, work func()) error {
		if m.LockContext(ctx) != nil {
			return nil
		}
		work()
		_, err := m.Unlock()
		return err
	}
}

func redislockRunner[O any, L interface{ Release(context.Context) error }](obtain func(context.Context, string, time.Duration, O) (L, error), options O) runUnderLockFunc {
	return func(ctx context.Context, work func()) error {
		l, err := obtain(ctx, "k", time.Minute, options)
		if err != nil {
			return nil
		}
		work()
		return l.Release(context.Background())
	}
}

// randomPause is a retry strategy with random backoff, so that the processes' polls don't
// synchronize with the lock's releases.
type randomPause struct{}

func (randomPause) NextBackoff() time.Duration {
	return 50*time.Millisecond + rand.N(200*time.Millisecond)
}

func TestOldAndNewProcessesTakeTurns(t *testing.T) {
	t.Parallel()
	redsyncs := func(servers []*redistest.Server) (old, changed runUnderLockFunc) {
		return redsyncRunner(oldRedsync(servers).NewMutex("k", oldsync.WithExpiry(time.Minute))),
			redsyncRunner(newRedsync(servers).NewMutex("k", redsync.WithExpiry(time.Minute)))
	}
	redislocks := func(servers []*redistest.Server) (old, changed runUnderLockFunc) {
		pause := randomPause{}
		return redislockRunner(oldlock.New(servers[0].Client()).Obtain, &oldlock.Options{RetryStrategy: pause}),
			redislockRunner(redislock.New(servers[0].Client()).Obtain, &redislock.Options{RetryStrategy: pause})
	}
	for _, c := range []struct {
		name    string
		servers int
		pair    func([]*redistest.Server) (old, changed runUnderLockFunc)
	}{
		{name: "redsync", servers: 1, pair: redsyncs},
		{name: "redsync on a quorum", servers: 3, pair: redsyncs},
		{name: "redislock", servers: 1, pair: redislocks},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
				servers := redistest.Start(t, f, c.servers)
				checkFairContention(t, func() (old, changed runUnderLockFunc) { return c.pair(servers) })
			})
		})
	}
}

// checkFairContention lets four processes with the original library and four with our adapter
// contend for one lock, so that some of each kind always wait.
func checkFairContention(t *testing.T, pair func() (old, changed runUnderLockFunc)) {
	const total = 200
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()
	var holders, oldTurns, newTurns atomic.Int32
	contend := func(p runUnderLockFunc, turns *atomic.Int32) {
		for ctx.Err() == nil {
			err := p(ctx, func() {
				if holders.Add(1) > 1 {
					t.Error("two processes hold the lock")
				}
				time.Sleep(30 * time.Millisecond)
				holders.Add(-1)
				turns.Add(1)
			})
			if err != nil {
				t.Errorf("release: %v", err)
			}
			if oldTurns.Load()+newTurns.Load() >= total {
				stop()
			}
			// Pause, or this process would take the lock again before any other process has polled
			// for it.
			time.Sleep(50 * time.Millisecond)
		}
	}
	var all sync.WaitGroup
	for range 4 {
		old, changed := pair()
		all.Go(func() { contend(old, &oldTurns) })
		all.Go(func() { contend(changed, &newTurns) })
	}
	all.Wait()
	t.Logf("turns: %d old, %d new", oldTurns.Load(), newTurns.Load())
	if min(oldTurns.Load(), newTurns.Load()) < total/8 {
		t.Errorf("want at least %d turns for each side", total/8)
	}
}

func TestValuesPassBetweenOldAndNewProcesses(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		servers := redistest.Start(t, f, 3)
		old, changed := oldRedsync(servers), newRedsync(servers)
		a, b := old.NewMutex("a", oldsync.WithExpiry(time.Hour)), changed.NewMutex("b", redsync.WithExpiry(time.Hour))
		if err := errors.Join(a.Lock(), b.Lock()); err != nil {
			t.Fatal(err)
		}
		for _, nextOwner := range []anyMutex{changed.NewMutex("a", redsync.WithValue(a.Value())), old.NewMutex("b", oldsync.WithValue(b.Value()))} {
			if ok, err := nextOwner.Unlock(); !ok {
				t.Errorf("unlock with the other's value: %v", err)
			}
		}

		ctx, client := t.Context(), servers[0].Client()
		first := must(oldlock.Obtain(ctx, client, "c", time.Hour, &oldlock.Options{Metadata: "old"}))
		second := must(redislock.Obtain(ctx, client, "c", time.Hour, &redislock.Options{Token: first.Token(), Metadata: "new"}))
		third := must(oldlock.Obtain(ctx, client, "c", time.Hour, &oldlock.Options{Token: second.Token()}))
		if err := third.Release(ctx); err != nil {
			t.Error(err)
		}
	})
}
