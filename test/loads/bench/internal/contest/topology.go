package contest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// topology is the way in which the Redis servers are deployed.
type topology string

const (
	independentTopology topology = ""          // one server, or a quorum
	sentinelTopology    topology = "sentinels" // three sentinels, a primary and one replica
	clusterTopology     topology = "cluster"   // three primaries without replicas
)

// start starts the servers, and returns the primaries and the addresses for clients. The count n
// applies only to independent servers. The servers are declared new, so that no round includes the
// guard's first wait.
func (t topology) start(h *fakeTB, f redistest.Flavour, n int) (primaries []*redistest.Server, addrs []string) {
	switch t {
	case sentinelTopology:
		s := redistest.StartSentinels(h, f, 1, 3).DeclareNew()
		return []*redistest.Server{s.Primary}, redistest.Addrs(s.Sentinels)
	case clusterTopology:
		primaries = redistest.StartCluster(h, f, 3, 0).DeclareNew().Masters
	default:
		primaries = redistest.StartStore(h, f, n)
	}
	return primaries, redistest.Addrs(primaries)
}

// routeOverLinks makes clients reach the primaries through the delay proxies. Clients learn the
// primaries' addresses from sentinels and cluster nodes, so routeOverLinks configures those servers
// to advertise the proxies' addresses.
func (t topology) routeOverLinks(ctx context.Context, s *serverSet) error {
	if t == sentinelTopology {
		return monitorThroughLink(ctx, s.addrs, s.links[0])
	}
	for i, l := range s.links {
		s.addrs[i] = l.addr
	}
	if t == clusterTopology {
		return announceProxyPorts(ctx, s)
	}
	return nil
}

// monitorThroughLink makes the sentinels monitor the link's address as the primary.
func monitorThroughLink(ctx context.Context, sentinels []string, l *delayLink) error {
	host, port, _ := net.SplitHostPort(l.addr)
	for _, addr := range sentinels {
		c := goredis.NewSentinelClient(&goredis.Options{Addr: addr})
		err := errors.Join(
			c.Remove(ctx, redistest.Watched).Err(),
			c.Monitor(ctx, redistest.Watched, host, port, itoa(len(sentinels)/2+1)).Err(),
			c.Close(),
		)
		if err != nil {
			return fmt.Errorf("sentinel %s: %w", addr, err)
		}
	}
	return nil
}

// announceProxyPorts has each node of a cluster announce the port of its delay proxy, and waits
// until every node knows every proxy.
func announceProxyPorts(ctx context.Context, s *serverSet) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for i, c := range s.clients {
		_, port, _ := net.SplitHostPort(s.addrs[i])
		if err := c.ConfigSet(ctx, "cluster-announce-port", port).Err(); err != nil {
			return err
		}
	}
	for _, c := range s.clients {
		for _, addr := range s.addrs {
			for !strings.Contains(c.ClusterNodes(ctx).Val(), addr+"@") {
				if !sleep(ctx, 50*time.Millisecond) {
					return fmt.Errorf("a node has not learnt of the link at %s: %w", addr, context.Cause(ctx))
				}
			}
		}
	}
	return nil
}

// clients returns one client for sentinels or a cluster, and else one for each address.
func (t topology) clients(addrs []string, poolSize int) (all []goredis.UniversalClient) {
	switch t {
	case sentinelTopology:
		o := &goredis.FailoverOptions{SentinelAddrs: addrs, MasterName: redistest.Watched, PoolSize: poolSize}
		return append(all, goredis.NewFailoverClient(o))
	case clusterTopology:
		o := &goredis.ClusterOptions{Addrs: slices.Clone(addrs), PoolSize: poolSize}
		return append(all, goredis.NewClusterClient(o))
	}
	for _, addr := range addrs {
		all = append(all, goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: poolSize}))
	}
	return all
}

// urls is like clients, but returns URLs for redis.Open.
func (t topology) urls(addrs []string) (all []string) {
	switch t {
	case sentinelTopology:
		return []string{"redis+sentinel://" + strings.Join(addrs, ",") + "/" + redistest.Watched}
	case clusterTopology:
		return []string{"redis+cluster://" + strings.Join(addrs, ",")}
	}
	for _, addr := range addrs {
		all = append(all, "redis://"+addr)
	}
	return all
}
