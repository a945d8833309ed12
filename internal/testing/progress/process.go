package progress

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// network describes the connection between a process and each of its stores.
type network struct {
	roundTrip      time.Duration // zero means a millisecond
	extraWriteTime time.Duration // a write takes this much longer than a read
	connections    int           // limits the requests in flight; zero for no limit
}

// Process is a simulated process. Each of its methods makes a link to one store, which delays and
// counts requests, and breaks when the load kills the process. Call them only within [Open].
type Process struct {
	Index int // counts from zero, in the order of the calls of Open

	// HolderChecks is how often in a second the backend checks its store during a hold. Those
	// requests don't count in a process that has a hold without an end.
	HolderChecks float64

	network network
	links   []*link

	// hasStoreDown is set by Down. The process is then not expected to get any lock.
	hasStoreDown bool

	killed chan struct{}
}

// RedisHolderChecks is the HolderChecks of a guarded Redis server, as doc/stores/redis.md states it.
const RedisHolderChecks = 2

// NewProcess returns a process for a test without a load. Its round trips take a millisecond.
func NewProcess(index int) *Process { return newProcess(index, network{}) }

func newProcess(index int, n network) *Process {
	n.roundTrip = cmp.Or(n.roundTrip, time.Millisecond)
	return &Process{Index: index, network: n, killed: make(chan struct{})}
}

func (p *Process) kill() { close(p.killed) }

func (p *Process) isKilled() bool {
	select {
	case <-p.killed:
		return true
	default:
		return false
	}
}

// requests returns the number of requests sent over the process's busiest link.
func (p *Process) requests() (most int64) {
	for _, l := range p.links {
		most = max(most, l.requests.Load())
	}
	return most
}

func (p *Process) resetRequests() {
	for _, l := range p.links {
		l.requests.Store(0)
	}
}

// link is the simulated connection from one process to one store.
type link struct {
	network
	process  *Process
	inFlight chan struct{} // a semaphore; nil if there is no limit
	requests atomic.Int64
}

func (p *Process) newLink() *link {
	l := &link{network: p.network, process: p}
	if l.connections > 0 {
		l.inFlight = make(chan struct{}, l.connections)
	}
	p.links = append(p.links, l)
	return l
}

// requestKind decides what a request costs.
type requestKind uint8

const (
	readRequest requestKind = iota
	writeRequest
	waitRequest // a write that blocks on the server, and occupies no connection
)

var errKilled = backend.Unavailable(errors.New("the process was killed"))

// send calls serve half-way through a round trip. It returns an error if the caller gets no reply.
func (l *link) send(ctx context.Context, kind requestKind, serve func()) error {
	if l.process.isKilled() {
		return errKilled
	}
	if l.inFlight != nil && kind != waitRequest {
		select {
		case l.inFlight <- struct{}{}:
			defer func() { <-l.inFlight }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	l.requests.Add(1)
	delay := l.oneWay()
	if kind != readRequest {
		delay += l.extraWriteTime
	}
	if !sleep.For(ctx, delay) {
		return ctx.Err()
	}
	serve()
	sleep.For(ctx, l.oneWay())
	return ctx.Err()
}

// oneWay returns half a round trip. It varies by a fifth, so that processes don't fall into step.
func (l *link) oneWay() time.Duration { return l.roundTrip*4/10 + rand.N(l.roundTrip/5) }
