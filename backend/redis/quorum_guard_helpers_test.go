package redis_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// nodeRoute is one client's route to one node. It can be redirected to another server, as in a
// failover of an address.
type nodeRoute struct {
	mu    sync.Mutex
	addr  string // empty if the node is unreachable
	conns []net.Conn
}

var errNodeUnreachable = errors.New("out of reach")

func (r *nodeRoute) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.addr == "" {
		return nil, errNodeUnreachable
	}
	c, err := new(net.Dialer).DialContext(ctx, "tcp", r.addr)
	if err == nil {
		r.conns = append(r.conns, c)
	}
	return c, err
}

// redirect points the route at addr, and closes its connections.
func (r *nodeRoute) redirect(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addr = addr
	for _, c := range r.conns {
		c.Close()
	}
	r.conns = nil
}

// quorumClient is one process's quorum, with a route to each node that the test controls.
type quorumClient struct {
	*redis.Quorum
	routes []*nodeRoute

	// reachable lists the servers that the client could reach when it was created.
	reachable []*redistest.Server
}

// newQuorumClient returns a client of the given servers. A nil server is unreachable.
func newQuorumClient(t testing.TB, o redis.Options, servers ...*redistest.Server) *quorumClient {
	t.Helper()
	p := new(quorumClient)
	var clients []goredis.UniversalClient
	for i, s := range servers {
		r := new(nodeRoute)
		if s != nil {
			r.addr = s.Addr
			p.reachable = append(p.reachable, s)
		}
		p.routes = append(p.routes, r)
		name := "node" + string(rune('1'+i))
		clients = append(clients, goredis.NewClient(&goredis.Options{
			Addr: name, Dialer: r.dial, DialerRetries: 1, MaxRetries: 1, ReadTimeout: longTimeout,
			// Without this setting, go-redis would try to resolve the made-up host name.
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		}))
	}
	o.Quorum.NodeTimeout = cmp.Or(o.Quorum.NodeTimeout, longTimeout)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	var err error
	if p.Quorum, err = redis.NewQuorum(clients, &o); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		mustClose(t, p.Quorum)
		for _, c := range clients {
			c.Close()
		}
	})
	return p
}

// lockAndUnlockOnAll makes the client learn about all its servers, by holding a new key on each of
// them for a moment.
func (p *quorumClient) lockAndUnlockOnAll(t *testing.T) {
	t.Helper()
	eventually(t, "all servers grant a lock", func() bool {
		held := acquireShortLease(t, p, rand.Text(), time.Second)
		granted := awaitLockOnAll(held, p.reachable)
		releaseShortLease(t, p, held)
		// Wait for the release on each server. That proves that the client has read the server's
		// grant.
		for _, s := range p.reachable {
			eventually(t, "the release arrives", func() bool { return lacksKey(held.Key)(s) })
		}
		return granted
	})
}

// lockAndUnlockOnMajority acquires and releases a new key. It waits only for a majority, so
// requests to the other servers may be sent after it has returned.
func (p *quorumClient) lockAndUnlockOnMajority(t *testing.T) {
	t.Helper()
	releaseShortLease(t, p, acquireShortLease(t, p, rand.Text(), time.Second))
}

// acquireShortLease takes a free key for a short term. It retries only if a stall has used up the
// term.
func acquireShortLease(t *testing.T, b backend.Backend, key string, ttl time.Duration) backend.Lease {
	t.Helper()
	for n := 1; ; n++ {
		want := newLease(key, ttl)
		got, err := b.Acquire(t.Context(), want)
		if err == nil {
			return got
		}
		if time.Now().Before(want.Until()) || errors.Is(err, backend.ErrHeld) || n == 5 {
			t.Fatalf("acquire: %v", err)
		}
		_ = b.Release(t.Context(), want) // an unknown outcome calls for a Release
		time.Sleep(ttl)                  // let the lock expire on a node that missed the release
	}
}

// releaseShortLease releases a lease with a short term. If a stall has used up the term, it
// tolerates two errors: ErrLost, and a QuorumError, which occurs if the result depends on an
// unreachable server. Any other error fails the test.
func releaseShortLease(t *testing.T, b backend.Backend, held backend.Lease) {
	t.Helper()
	err := b.Release(t.Context(), held)
	_, noMajority := errors.AsType[*backend.QuorumError](err)
	excused := errors.Is(err, backend.ErrLost) || noMajority
	if err != nil && (!excused || time.Now().Before(held.Until())) {
		t.Fatalf("release: %v", err)
	}
}

// refusalStats summarizes the errors that a client got until it had the key.
type refusalStats struct {
	held        int
	quarantined map[string]int // the number of quarantine errors, by reason
	maxLeft     time.Duration  // the longest remaining quarantine in an error
}

// retryAcquire tries for the key until it succeeds or within has passed. It returns the lease, the
// time of the grant (zero if there was none), and the refusals.
func (p *quorumClient) retryAcquire(t *testing.T, key string, ttl time.Duration, within time.Duration) (backend.Lease, time.Time, refusalStats) {
	t.Helper()
	r := refusalStats{quarantined: make(map[string]int)}
	for deadline := time.Now().Add(within); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		want := newLease(key, ttl)
		got, err := p.Acquire(t.Context(), want)
		if err == nil {
			return got, time.Now(), r
		}
		var e *quorum.UncountedError
		if errors.As(err, &e) {
			r.quarantined[e.Reason]++
			r.maxLeft = max(r.maxLeft, e.Left)
		}
		if errors.Is(err, backend.ErrHeld) {
			r.held++
			continue
		}
		_ = p.Release(t.Context(), want) // an unknown outcome calls for a Release
	}
	return backend.Lease{}, time.Time{}, r
}

// awaitLockOnAll waits until all servers have a lock. It returns false if the lease ends first.
func awaitLockOnAll(held backend.Lease, servers []*redistest.Server) bool {
	for slices.ContainsFunc(servers, lacksKey(held.Key)) {
		if time.Now().After(held.Until()) {
			return false
		}
		time.Sleep(time.Millisecond)
	}
	return true
}

// lacksKey returns a predicate that reports whether a server does not have key.
func lacksKey(key string) func(*redistest.Server) bool {
	return func(s *redistest.Server) bool {
		return s.Look().Exists(context.Background(), key).Val() == 0
	}
}
