package contest

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// storeKind is the kind of server that a scenario runs on.
type storeKind int

const (
	onRedis storeKind = iota
	onPostgres
	onEtcd
)

// timedRequest sends one request to a server, so that its caller can time it.
type timedRequest func(context.Context) error

// timedRequests sends a server's cheapest read and write, on one connection.
type timedRequests struct {
	read  timedRequest
	write timedRequest // a write that waits for the disk; nil if the server has no such write
}

// median sends the request repeatedly, and returns its median time in microseconds.
func (r timedRequest) median(ctx context.Context) (float64, error) {
	var took []float64
	for range 100 {
		began := time.Now()
		if err := r(ctx); err != nil {
			return 0, err
		}
		took = append(took, micros(time.Since(began)))
	}
	return quantile(took, 0.5), nil
}

// startServers starts the servers of a scenario, each behind a link if the scenario has a link
// delay. They run until h finishes.
func (h *fakeTB) startServers(ctx context.Context, f redistest.Flavour, sc scenario) (*serverSet, error) {
	var s *serverSet
	var connect func(addr string) timedRequests
	switch sc.job.Store {
	case onRedis:
		s = h.startRedis(f, sc)
		connect = h.redisRequests
	case onPostgres:
		s = h.startPostgres()
		connect = h.postgresRequests
	case onEtcd:
		s = h.startEtcd()
		connect = h.etcdRequests
	}
	if sc.linkDelay == 0 {
		return s, nil
	}
	primaries := s.addrs
	if sc.job.Topology == sentinelTopology {
		primaries = redistest.Addrs(s.primaries)
	}
	for _, addr := range primaries {
		l := h.startLink(sc.job.Store, addr, sc.linkDelay)
		s.links = append(s.links, l)
		var err error
		if s.delays, err = l.calibrate(ctx, connect(l.server), connect(l.addr)); err != nil {
			return nil, err
		}
	}
	return s, sc.job.Topology.routeOverLinks(ctx, s)
}

func (h *fakeTB) redisRequests(addr string) timedRequests {
	c := dialRedis(addr)
	h.Cleanup(func() { c.Close() })
	return timedRequests{read: func(ctx context.Context) error { return c.Ping(ctx).Err() }}
}
