package contest

import (
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

var deleteIfOwned = goredis.NewScript(`if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0`)

// bareClient locks on one server without a library: it sends only SET NX PX, and a script that
// compares and deletes.
type bareClient struct {
	conns goredis.UniversalClient
	c     goredis.Cmdable
}

func newBare(s *jobSpec) (*bareClient, error) {
	conns := dialAll(s)[0]
	c, err := autoPipeline(s, conns)
	return &bareClient{conns, c}, err
}

func (b *bareClient) Mutex(key string) Lock { return &bareLock{b: b, key: key} }
func (b *bareClient) Close()                { b.conns.Close() }

type bareLock struct {
	b          *bareClient
	key, owner string
}

// Lock polls every 1 to 11 ms.
func (l *bareLock) Lock(ctx context.Context) error {
	l.owner = rand.Text()
	for {
		ok, err := setNX(ctx, l.b.c, l.key, l.owner, lockTTL)
		if ok || err != nil {
			return err
		}
		if !sleep(ctx, time.Millisecond+mathrand.N(10*time.Millisecond)) {
			return ctx.Err()
		}
	}
}

func (l *bareLock) Unlock() error { return deleteOwned(context.Background(), l.b.c, l.key, l.owner) }
func (l *bareLock) Token() int64  { return 0 }

func setNX(ctx context.Context, c goredis.Cmdable, key, owner string, ttl time.Duration) (bool, error) {
	err := c.SetArgs(ctx, key, owner, goredis.SetArgs{Mode: "NX", TTL: ttl}).Err()
	if errors.Is(err, goredis.Nil) {
		return false, nil
	}
	return err == nil, err
}

func deleteOwned(ctx context.Context, c goredis.Cmdable, key, owner string) error {
	n, err := deleteIfOwned.Run(ctx, c, []string{key}, owner).Int()
	if err == nil && n == 0 {
		err = errors.New("the lock was not ours any more")
	}
	return err
}

// bareQuorumClient sends the commands of bareClient to several servers at once, and continues when
// a majority has answered. Each server gets its commands in order, so that a late SET can't arrive
// after its own release.
type bareQuorumClient struct {
	clients []goredis.UniversalClient
	queues  []chan func()
}

// maxPendingCommands is how many commands may be queued for a server before more are dropped. It is
// large so that a slow server misses no release. Otherwise that server would keep the key for the
// whole term, and if two other servers were dead, nobody could lock.
const maxPendingCommands = 1 << 12

func newBareQuorumClient(s *jobSpec) *bareQuorumClient {
	b := &bareQuorumClient{clients: dialAll(s)}
	for range b.clients {
		queue := make(chan func(), maxPendingCommands)
		b.queues = append(b.queues, queue)
		go func() {
			for f := range queue {
				f()
			}
		}()
	}
	return b
}

func (b *bareQuorumClient) Mutex(key string) Lock { return &bareQuorumLock{b: b, key: key} }

func (b *bareQuorumClient) Close() {
	for _, queue := range b.queues {
		close(queue)
	}
	closeAll(b.clients)
}

type bareQuorumLock struct {
	b          *bareQuorumClient
	key, owner string
}

// Lock acquires the key on a majority, and ignores its context. The key is uncontended, so the call
// is brief. Cancelling a request to a live server would only make Lock wait for the dead servers.
func (l *bareQuorumLock) Lock(context.Context) error {
	owner := rand.Text()
	l.owner = owner
	err := l.b.runOnMajority(func(c goredis.UniversalClient) error {
		ok, err := setNX(context.Background(), c, l.key, owner, lockTTL)
		if err == nil && !ok {
			err = errors.New("held")
		}
		return err
	})
	if err != nil {
		_ = l.Unlock() // releases what was granted; errors are expected
	}
	return err
}

func (l *bareQuorumLock) Unlock() error {
	owner := l.owner
	return l.b.runOnMajority(func(c goredis.UniversalClient) error { return deleteOwned(context.Background(), c, l.key, owner) })
}

func (l *bareQuorumLock) Token() int64 { return 0 }

var errTooManyPending = errors.New("too much is left behind on this server")

// runOnMajority calls f for all servers at once, and returns when a majority has succeeded or no
// longer can.
func (b *bareQuorumClient) runOnMajority(f func(goredis.UniversalClient) error) error {
	n := len(b.clients)
	answers := make(chan error, n)
	for i, c := range b.clients {
		select {
		case b.queues[i] <- func() { answers <- f(c) }:
		default:
			answers <- errTooManyPending
		}
	}
	good, bad := 0, 0
	for {
		err := <-answers
		if err == nil {
			good++
		} else {
			bad++
		}
		switch {
		case good > n/2:
			return nil
		case bad > (n-1)/2:
			return err
		}
	}
}
