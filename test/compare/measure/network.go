package main

import (
	"context"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

// Requests for keys with silentPrefix get no answer, as on a shard that is down.
const silentPrefix = "silent/"

// latency is a log-normal distribution of round trips, cut off at six times the median.
type latency struct {
	median time.Duration
	spread float64 // the standard deviation of the logarithm
}

// network delays requests.
type network struct {
	connections int // of each link that is made from now on; zero means no limit

	mu      sync.Mutex
	random  *rand.Rand
	latency latency
}

func (n *network) set(l latency) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = l
}

func (n *network) roundTrip(key string) time.Duration {
	if strings.HasPrefix(key, silentPrefix) {
		return time.Hour
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	factor := min(math.Exp(n.latency.spread*n.random.NormFloat64()), 6)
	return time.Duration(float64(n.latency.median) * factor)
}

// travel calls serve in the middle of a round trip.
func (n *network) travel(ctx context.Context, key string, serve func()) error {
	oneWay := n.roundTrip(key) / 2
	if err := sleep(ctx, oneWay); err != nil {
		return err
	}
	serve()
	return sleep(ctx, oneWay)
}

// link takes the requests of one process to one server.
type link func(ctx context.Context, key string, serve func()) error

// newLink returns a link whose requests queue for its connections.
func (n *network) newLink() link {
	if n.connections == 0 {
		return n.travel
	}
	inUse := make(chan struct{}, n.connections)
	return func(ctx context.Context, key string, serve func()) error {
		select {
		case inUse <- struct{}{}:
			defer func() { <-inUse }()
			return n.travel(ctx, key, serve)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
