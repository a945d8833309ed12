package contest

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// store is the kind of server that a scenario runs on.
type store int

const (
	onRedis store = iota
	onPostgres
	onEtcd
)

// request is sent to a server to see how long that takes.
type request func(context.Context) error

// requests are the cheapest ones of a server, on one connection.
type requests struct {
	read  request
	write request // waits for the disk; nil if the server never does
}

// median returns the usual time of the request, in microseconds.
func (r request) median(ctx context.Context) (float64, error) {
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

// serve starts the servers of a scenario, each behind a link if it has one. They end with the host.
func (h *host) serve(ctx context.Context, f redistest.Flavour, sc scenario) (*servers, error) {
	var s *servers
	var connect func(addr string) requests
	switch sc.job.Store {
	case onRedis:
		s = h.start(f, sc)
		connect = h.redisRequests
	case onPostgres:
		s = h.startPostgres()
		connect = h.postgresRequests
	case onEtcd:
		s = h.startEtcd()
		connect = h.etcdRequests
	}
	if sc.link == 0 {
		return s, nil
	}
	primaries := s.addrs
	if sc.job.Topology == sentinels {
		primaries = redistest.Addrs(s.all)
	}
	for _, addr := range primaries {
		l := h.link(sc.job.Store, addr, sc.link)
		s.links = append(s.links, l)
		var err error
		if s.delays, err = l.calibrate(ctx, connect(l.server), connect(l.addr)); err != nil {
			return nil, err
		}
	}
	return s, sc.job.Topology.routeOverLinks(ctx, s)
}

func (h *host) redisRequests(addr string) requests {
	c := dial(addr)
	h.Cleanup(func() { c.Close() })
	return requests{read: func(ctx context.Context) error { return c.Ping(ctx).Err() }}
}
