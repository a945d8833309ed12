package quiet_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/internal/testing/redistest/network"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// storeKind is a kind of deployment.
type storeKind string

const (
	oneServer  storeKind = "one server"
	sentinels  storeKind = "sentinels"
	cluster    storeKind = "cluster"
	quorumOf3  storeKind = "quorum"
	postgreSQL storeKind = "PostgreSQL"
	etcdMember storeKind = "etcd"
)

// serversPerLock returns the number of servers that take part in each lock.
func (s storeKind) serversPerLock() float64 {
	if s == quorumOf3 {
		return 3
	}
	return 1
}

// deployment is the running servers of a store. All programs share them, each with its own key and
// proxies.
type deployment struct {
	client  clientKind
	servers []string // the servers' addresses

	// addrs returns childJob.Addrs, given the address of each server's proxy.
	addrs func(proxies []string) []string

	// pickVictim returns the proxy of the node that the test takes down. The field is nil if no
	// test takes down a node of this store.
	pickVictim func(proxies []*network.Proxy) *network.Proxy
}

// singleShardTag is a Redis hash tag that puts all of a program's keys on one shard, so that the
// test can take another shard's primary down.
const singleShardTag = "{quiet}"

func (s storeKind) start(t *testing.T) deployment {
	switch s {
	case postgreSQL:
		pg := sqltest.PostgreSQL(t)
		dsn := func(proxies []string) []string { return []string{pg.DSN(proxies[0])} }
		return deployment{client: postgresClient, servers: []string{pg.Addr}, addrs: dsn}
	case etcdMember:
		return deployment{client: etcdClient, servers: etcdtest.Start(t, etcdtest.Options{}).Endpoints(), addrs: slices.Clone[[]string]}
	}
	flavours := redistest.Flavours()
	f := flavours[len(flavours)/2]
	redistest.NeedsControl(t, f)
	switch s {
	case sentinels:
		return startSentinels(t, f)
	case cluster:
		return startCluster(t, f)
	case quorumOf3:
		return startQuorum(t, f)
	}
	return deployment{client: redisClient, servers: redistest.Addrs(redistest.StartStore(t, f, 1)), addrs: urlsOf, pickVictim: firstProxy}
}

func urlsOf(addrs []string) (urls []string) {
	for _, addr := range addrs {
		urls = append(urls, "redis://"+addr)
	}
	return urls
}

func firstProxy(proxies []*network.Proxy) *network.Proxy { return proxies[0] }

func startSentinels(t *testing.T, f redistest.Flavour) deployment {
	const n = 3
	s := redistest.StartSentinels(t, f, 1, n).DeclareNew()
	return deployment{
		client:  redisClient,
		servers: redistest.Addrs(slices.Concat(s.Sentinels, s.Replicas, []*redistest.Server{s.Primary})),
		addrs: func(proxies []string) []string {
			return []string{"redis+sentinel://" + strings.Join(proxies[:n], ",") + "/" + redistest.Watched}
		},
		// Pick the sentinel that the clients use most.
		pickVictim: func(proxies []*network.Proxy) *network.Proxy {
			return slices.MaxFunc(proxies[:n], func(a, b *network.Proxy) int { return a.Traffic().Requests - b.Traffic().Requests })
		},
	}
}

func startCluster(t *testing.T, f redistest.Flavour) deployment {
	c := redistest.StartCluster(t, f, 3, 0).DeclareNew()
	owner := slices.Index(c.Masters, c.Owner(singleShardTag))
	return deployment{
		client:     redisClient,
		servers:    redistest.Addrs(c.Masters),
		addrs:      func(proxies []string) []string { return []string{"redis+cluster://" + strings.Join(proxies, ",")} },
		pickVictim: func(proxies []*network.Proxy) *network.Proxy { return proxies[(owner+1)%len(proxies)] },
	}
}

func startQuorum(t *testing.T, f redistest.Flavour) deployment {
	servers := redistest.Addrs(redistest.Start(t, f, 3))
	q, err := redis.OpenQuorum(t.Context(), longTimeoutQuorumOptions(), withLongTimeouts(urlsOf(servers))...)
	mustSucceed(t, err)
	mustSucceed(t, q.DeclareNew(t.Context()))
	mustSucceed(t, q.Close(t.Context()))
	return deployment{client: redisClient, servers: servers, addrs: urlsOf, pickVictim: firstProxy}
}

// connect puts a proxy in front of each server, and returns the proxies and the addresses for the
// child. The proxies delay one reply in ten, because instant replies over loopback would hide races
// between nodes, and between a request and its caller.
func (d deployment) connect(t *testing.T) (proxies []*network.Proxy, addrs []string) {
	for i, server := range d.servers {
		p, err := d.newProxy(server, uint64(i))
		mustSucceed(t, err)
		t.Cleanup(p.Close)
		p.Lag(0.1, 5*time.Millisecond)
		proxies = append(proxies, p)
		addrs = append(addrs, p.Addr)
	}
	redistest.HideServers(d.servers, proxies)
	return proxies, d.addrs(addrs)
}

func (d deployment) newProxy(server string, seed uint64) (*network.Proxy, error) {
	if d.client == redisClient {
		return network.New(server, seed, nil)
	}
	return network.NewOpaque(server, seed)
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
