// Package interop tests that distmutex and other Redlock clients exclude each other. It is in the
// test module, so that users do not depend on those clients.
package interop

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	redisv9 "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/quorum"
	driver "github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// locker is one client: lock waits until the lock is held, unlock gives it up.
type locker interface {
	lock(ctx context.Context) error
	unlock(ctx context.Context) error
}

const (
	lockKey = "contended"
	lockTTL = 30 * time.Second
)

// longTimeoutOptions returns options with a long node timeout, so that no call to a quorum times
// out on a busy machine.
func longTimeoutOptions() *driver.Options {
	return &driver.Options{Quorum: quorum.Options{NodeTimeout: redistest.Patience}}
}

func newClients(t testing.TB, servers []*redistest.Server) []redisv9.UniversalClient {
	var all []redisv9.UniversalClient
	for _, s := range servers {
		c := redisv9.NewClient(&redisv9.Options{Addr: s.Addr, DialTimeout: redistest.Patience, ReadTimeout: redistest.Patience})
		t.Cleanup(func() { c.Close() })
		all = append(all, c)
	}
	return all
}

// startServers starts servers that distmutex does not quarantine.
func startServers(t testing.TB, f redistest.Flavour, n int) []*redistest.Server {
	t.Helper()
	servers := redistest.Start(t, f, n)
	b, err := driver.NewQuorum(newClients(t, servers), longTimeoutOptions())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.DeclareNew(t.Context()), b.Close(t.Context())); err != nil {
		t.Fatal(err)
	}
	if n == 1 { // tests use such a server both alone and as a quorum of one
		servers[0].DeclareNew()
	}
	return servers
}

// distmutexLocker locks with distmutex.
type distmutexLocker struct{ *mutex.Leased }

func (o distmutexLocker) lock(ctx context.Context) error   { return o.Lock(ctx) }
func (o distmutexLocker) unlock(ctx context.Context) error { return o.Unlock(ctx) }

func newDistmutexLocker(t testing.TB, servers []*redistest.Server) locker {
	b, err := driver.NewQuorum(newClients(t, servers), longTimeoutOptions())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	m, err := mutex.New(b, lockKey, &mutex.Options{TTL: lockTTL})
	if err != nil {
		t.Fatal(err)
	}
	return distmutexLocker{m}
}

// redsyncLocker locks with go-redsync/redsync, which is set to retry for a long time.
type redsyncLocker struct{ *redsync.Mutex }

func (o redsyncLocker) lock(ctx context.Context) error { return o.LockContext(ctx) }

func (o redsyncLocker) unlock(ctx context.Context) error {
	_, err := o.UnlockContext(ctx)
	return err
}

func newRedsyncLocker(t testing.TB, servers []*redistest.Server) locker {
	var pools []redis.Pool
	for _, c := range newClients(t, servers) {
		pools = append(pools, goredis.NewPool(c))
	}
	return redsyncLocker{redsync.New(pools...).NewMutex(lockKey, redsync.WithExpiry(lockTTL), redsync.WithTries(100_000))}
}

// redlockLocker implements Redlock as the Redis documentation describes it. It sends SET NX PX to
// every node, needs a majority, and unlocks with a script that compares and deletes.
type redlockLocker struct {
	nodes []redisv9.UniversalClient
	value string
}

var compareAndDelete = redisv9.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`)

func newRedlockLocker(t testing.TB, servers []*redistest.Server) locker {
	return &redlockLocker{nodes: newClients(t, servers)}
}

func (p *redlockLocker) lock(ctx context.Context) error {
	for ctx.Err() == nil {
		begun, got := time.Now(), 0
		p.value = rand.Text()
		for _, n := range p.nodes {
			if n.SetArgs(ctx, lockKey, p.value, redisv9.SetArgs{Mode: "NX", TTL: lockTTL}).Err() == nil {
				got++
			}
		}
		if got > len(p.nodes)/2 && time.Since(begun) < lockTTL-lockTTL/100-2*time.Millisecond {
			return nil
		}
		if err := p.unlock(ctx); err != nil {
			return err
		}
		time.Sleep(time.Duration(len(p.value)%7+1) * time.Millisecond)
	}
	return ctx.Err()
}

func (p *redlockLocker) unlock(ctx context.Context) error {
	var errs []error
	for _, n := range p.nodes {
		errs = append(errs, compareAndDelete.Run(ctx, n, []string{lockKey}, p.value).Err())
	}
	return errors.Join(errs...)
}

// Clients of each library contend for one name on the same five nodes, and no two hold it at once.
func TestLibrariesExcludeEachOther(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		servers := startServers(t, f, 5)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		each := effort.Rounds(100)
		var inside atomic.Int32
		counter := 0
		var all sync.WaitGroup
		libraries := map[string]func(testing.TB, []*redistest.Server) locker{"ours": newDistmutexLocker, "redsync": newRedsyncLocker, "plain": newRedlockLocker}
		for library, open := range libraries {
			for range 2 {
				l := open(t, servers)
				all.Go(func() {
					for i := range each {
						if err := l.lock(ctx); err != nil {
							t.Errorf("%s, lock %d: %v", library, i, err)
							return
						}
						if n := inside.Add(1); n != 1 {
							t.Errorf("%d holders at once", n)
						}
						counter++
						time.Sleep(time.Millisecond)
						inside.Add(-1)
						if err := l.unlock(ctx); err != nil {
							t.Errorf("%s, unlock %d: %v", library, i, err)
						}
						time.Sleep(2 * time.Millisecond)
					}
				})
			}
		}
		all.Wait()
		if want := 2 * each * len(libraries); counter != want {
			t.Errorf("counted %d, want %d: an update was lost", counter, want)
		}
	})
}

// Another client releases the lock with a plain Redlock script, which notifies no waiters. Our
// waiter must still get the lock soon afterwards, not at the end of the term.
func TestWaiterNoticesAReleaseWithoutNotification(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for _, nodes := range []int{1, 5} {
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				servers := startServers(t, f, nodes)
				other, us := newRedlockLocker(t, servers), newDistmutexLocker(t, servers)
				if err := other.lock(t.Context()); err != nil {
					t.Fatal(err)
				}
				for _, s := range servers {
					if !s.Look().Expire(t.Context(), lockKey, time.Hour).Val() {
						t.Fatalf("%s does not have the lock", s.Addr)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				got := make(chan error, 1)
				go func() { got <- us.lock(ctx) }()
				for _, s := range servers {
					for len(s.Look().Keys(ctx, "distmutex:*queue*").Val()) == 0 {
						if ctx.Err() != nil {
							t.Fatalf("nobody waits on %s", s.Addr)
						}
						time.Sleep(5 * time.Millisecond)
					}
				}
				if err := other.unlock(t.Context()); err != nil {
					t.Fatal(err)
				}
				if err := <-got; err != nil {
					t.Fatalf("the waiter missed the release of a lock with an hour left: %v", err)
				}
				if err := us.unlock(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
	})
}
