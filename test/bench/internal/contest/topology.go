package contest

import (
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// topology says how Redis servers belong together.
type topology string

const (
	independent topology = ""          // one server, or a quorum
	sentinels   topology = "sentinels" // three, with a primary and one replica
	cluster     topology = "cluster"   // three primaries without replicas
)

// start returns the primaries, and the addresses for clients. Only independent servers go by n.
func (t topology) start(h *host, f redistest.Flavour, n int) (primaries []*redistest.Server, addrs []string) {
	switch t {
	case sentinels:
		s := redistest.StartSentinels(h, f, 1, 3)
		return []*redistest.Server{s.Primary}, redistest.Addrs(s.Sentinels)
	case cluster:
		primaries = redistest.StartCluster(h, f, 3, 0).Masters
	default:
		primaries = redistest.Start(h, f, n)
	}
	return primaries, redistest.Addrs(primaries)
}

// clients returns one client for sentinels or a cluster, and else one for each address.
func (t topology) clients(addrs []string, poolSize int) (all []goredis.UniversalClient) {
	switch t {
	case sentinels:
		o := &goredis.FailoverOptions{SentinelAddrs: addrs, MasterName: redistest.Watched, PoolSize: poolSize}
		return append(all, goredis.NewFailoverClient(o))
	case cluster:
		o := &goredis.ClusterOptions{Addrs: slices.Clone(addrs), PoolSize: poolSize}
		return append(all, goredis.NewClusterClient(o))
	}
	for _, addr := range addrs {
		all = append(all, goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: poolSize}))
	}
	return all
}

// urls is clients for redis.Open.
func (t topology) urls(addrs []string) (all []string) {
	switch t {
	case sentinels:
		return []string{"redis+sentinel://" + strings.Join(addrs, ",") + "/" + redistest.Watched}
	case cluster:
		return []string{"redis+cluster://" + strings.Join(addrs, ",")}
	}
	for _, addr := range addrs {
		all = append(all, "redis://"+addr)
	}
	return all
}
