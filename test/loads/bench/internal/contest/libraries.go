package contest

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

type redsyncClient struct {
	rs   *redsync.Redsync
	all  []goredis.UniversalClient
	spec *jobSpec
}

func newRedsync(s *jobSpec) (*redsyncClient, error) {
	c := &redsyncClient{all: dialAll(s), spec: s}
	var pools []redsyncredis.Pool
	for _, g := range c.all {
		sender, err := autoPipeline(s, g)
		if err != nil {
			return nil, err
		}
		pools = append(pools, redsyncpool.NewPool(sender))
	}
	c.rs = redsync.New(pools...)
	return c, nil
}

func (c *redsyncClient) Close() { closeAll(c.all) }

func (c *redsyncClient) Mutex(key string) Lock {
	options := []redsync.Option{redsync.WithExpiry(lockTTL)}
	switch {
	case c.spec.isGated():
		options = append(options, redsync.WithRetryDelayFunc(func(int) time.Duration { return c.spec.randomPause() }), redsync.WithTries(math.MaxInt))
	case c.spec.isTuned():
		options = append(options, redsync.WithRetryDelay(tunedPause), redsync.WithTries(math.MaxInt), redsync.WithFailFast(true))
	}
	if c.spec.failsFast() {
		options = append(options, redsync.WithFailFast(true), redsync.WithTimeoutFactor(c.spec.failFastLimit().Seconds()/lockTTL.Seconds()))
	}
	return &redsyncLock{c.rs.NewMutex(key, options...), c.spec.failsFast()}
}

type redsyncLock struct {
	m         *redsync.Mutex
	failsFast bool
}

func (l *redsyncLock) Lock(ctx context.Context) error { return l.m.LockContext(ctx) }
func (l *redsyncLock) Token() int64                   { return 0 }
func (l *redsyncLock) Unlock() error {
	ctx := context.Background()
	if l.failsFast {
		// redsync's time-out does not cover Unlock, whose requests would pile up for a sick node.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callTimeout)
		defer cancel()
	}
	ok, err := l.m.UnlockContext(ctx)
	if err == nil && !ok {
		err = errors.New("the lock was not ours any more")
	}
	return err
}

type redislockClient struct {
	c    goredis.UniversalClient
	l    *redislock.Client
	spec *jobSpec
}

func newRedislock(s *jobSpec) (*redislockClient, error) {
	c := dialAll(s)[0]
	sender, err := autoPipeline(s, c)
	return &redislockClient{c, redislock.New(sender), s}, err
}

func (c *redislockClient) Close()                { c.c.Close() }
func (c *redislockClient) Mutex(key string) Lock { return &redislockLock{c: c, key: key} }

type redislockLock struct {
	c    *redislockClient
	key  string
	held *redislock.Lock
}

// Lock retries as the library's own example does. By default, the library does not wait.
func (l *redislockLock) Lock(ctx context.Context) (err error) {
	wait := &redislock.Options{RetryStrategy: redislock.LinearBackoff(100 * time.Millisecond)}
	switch {
	case l.c.spec.isGated():
		wait.RetryStrategy = randomBackoff{l.c.spec}
	case l.c.spec.isTuned():
		wait.RetryStrategy = redislock.LinearBackoff(tunedPause)
	}
	l.held, err = l.c.l.Obtain(ctx, l.key, lockTTL, wait)
	return err
}

func (l *redislockLock) Unlock() error { return l.held.Release(context.Background()) }
func (l *redislockLock) Token() int64  { return 0 }

type randomBackoff struct{ spec *jobSpec }

func (b randomBackoff) NextBackoff() time.Duration { return b.spec.randomPause() }

// rueidisClient uses rueidislock with the two settings that its documentation recommends for a
// single server.
type rueidisClient struct{ l rueidislock.Locker }

func newRueidis(s *jobSpec) (*rueidisClient, error) {
	client := rueidis.ClientOption{InitAddress: s.Addrs} // rueidis detects a cluster by itself
	if s.Topology == sentinelTopology {
		client.Sentinel.MasterSet = redistest.Watched
	}
	l, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption:   client,
		KeyMajority:    1,
		NoLoopTracking: true,
		KeyValidity:    lockTTL,

		// Raise the request timeout. With its default of 20 ms, rueidislock may give up a request
		// and then wait forever for a key that is free.
		TryNextAfter: lockTTL,
	})
	return &rueidisClient{l}, err
}

func (c *rueidisClient) Close()                { c.l.Close() }
func (c *rueidisClient) Mutex(key string) Lock { return &rueidisLock{c: c, key: key} }

type rueidisLock struct {
	c      *rueidisClient
	key    string
	unlock context.CancelFunc
}

// Lock acquires the lock. It passes rueidislock a separate context, because rueidislock unlocks
// when its context ends. The end of ctx cancels that separate context only while Lock is waiting.
func (l *rueidisLock) Lock(ctx context.Context) (err error) {
	hold, cancel := context.WithCancel(context.Background())
	waited := context.AfterFunc(ctx, cancel)
	_, l.unlock, err = l.c.l.WithContext(hold, l.key)
	switch {
	case err != nil:
		cancel()
	case !waited():
		l.unlock()
		return ctx.Err()
	}
	return err
}

func (l *rueidisLock) Unlock() error { l.unlock(); return nil }
func (l *rueidisLock) Token() int64  { return 0 }
