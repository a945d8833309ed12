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
	spread float64 // the standard deviation of the latency's logarithm
}

// request is what the network knows of a request.
type request struct {
	key    string
	writes bool
}

// network delays requests.
type network struct {
	connectionsPerLink int // applies to links created from now on; zero means no limit

	mu        sync.Mutex
	random    *rand.Rand
	latency   latency
	slowDelay time.Duration // see slowDown
	isSlow    func(request) bool
}

func (n *network) setLatency(l latency) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = l
}

// slowDown adds d to the round trip of each request for which isSlow returns true.
func (n *network) slowDown(d time.Duration, isSlow func(request) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slowDelay, n.isSlow = d, isSlow
}

func (n *network) roundTrip(r request) time.Duration {
	if strings.HasPrefix(r.key, silentPrefix) {
		return time.Hour
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	factor := min(math.Exp(n.latency.spread*n.random.NormFloat64()), 6)
	roundTrip := time.Duration(float64(n.latency.median) * factor)
	if n.slowDelay > 0 && n.isSlow(r) {
		roundTrip += n.slowDelay
	}
	return roundTrip
}

// send simulates one request: it waits half a round trip, calls serve, and waits the other half.
func (n *network) send(ctx context.Context, r request, serve func()) error {
	oneWay := n.roundTrip(r) / 2
	if err := sleep(ctx, oneWay); err != nil {
		return err
	}
	serve()
	return sleep(ctx, oneWay)
}

// sendFunc carries the requests of one process to one server.
type sendFunc func(ctx context.Context, r request, serve func()) error

// newLink returns a function that sends requests through a pool of connectionsPerLink connections.
// A request waits while all connections are in use.
func (n *network) newLink() sendFunc {
	if n.connectionsPerLink == 0 {
		return n.send
	}
	inUse := make(chan struct{}, n.connectionsPerLink)
	return func(ctx context.Context, r request, serve func()) error {
		select {
		case inUse <- struct{}{}:
			defer func() { <-inUse }()
			return n.send(ctx, r, serve)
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
