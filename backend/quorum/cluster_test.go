package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/redismodel"
)

// modelServer is a node that models a single Redis lock, and ignores the key. It has its own clock.
type modelServer struct {
	mu                 sync.Mutex
	lock               redismodel.Lock[string]
	timeBasedTokens    bool // the lease's Start is proposed as the token
	reportsHolderToken bool // Acquire returns the holder's token with ErrHeld
	clockAhead         time.Duration
}

// farFuture is longer than any test lasts. As a clock reading, it is after the end of any test.
const farFuture = 100 * 365 * 24 * time.Hour

// newServer returns a server whose last token is counter.
func newServer(counter backend.Token) *modelServer {
	return &modelServer{lock: redismodel.Lock[string]{Counter: counter, CounterEnds: farFuture}}
}

func (s *modelServer) now() time.Duration { return time.Duration(time.Now().UnixNano()) + s.clockAhead }

func (s *modelServer) term(l backend.Lease) redismodel.Term {
	return redismodel.Term{Now: s.now(), TTL: l.TTL, CounterLife: farFuture}
}

func (s *modelServer) Acquire(_ context.Context, want backend.Lease) (backend.Lease, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lock.At(s.now()).Refuses(want.Owner, s.now()) {
		var seen backend.Lease
		if s.reportsHolderToken {
			seen.Token = s.lock.Counter
		}
		return seen, &backend.Error{Op: "acquire", Key: want.Key, Err: backend.ErrHeld}
	}
	var proposed backend.Token
	if s.timeBasedTokens {
		proposed = backend.Token(want.Start.UnixMicro())
	}
	want.Token, _ = s.lock.Grant(want.Owner, s.term(want), want.Token, proposed)
	return want, nil
}

func (s *modelServer) Renew(_ context.Context, held backend.Lease) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lock.At(s.now()).Renew(held.Owner, s.term(held), held.Token) != redismodel.Done {
		return &backend.Error{Op: "renew", Key: held.Key, Err: backend.ErrLost}
	}
	return nil
}

func (s *modelServer) Release(_ context.Context, held backend.Lease) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch outcome := s.lock.At(s.now()).Release(held.Owner); {
	case held.Token == 0:
		s.lock.AddTombstone(held.Owner, farFuture)
	case outcome == redismodel.Taken, outcome == redismodel.Free && held.Ended(time.Now()):
		return &backend.Error{Op: "release", Key: held.Key, Err: backend.ErrLost}
	}
	return nil
}

// wipe simulates a restart that loses the data.
func (s *modelServer) wipe() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lock = redismodel.Lock[string]{}
}

// setHolder makes owner the holder for the duration d, without issuing a token.
func (s *modelServer) setHolder(owner string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lock.Holder, s.lock.Ends = owner, s.now()+d
}

func (s *modelServer) holder() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lock.At(s.now()).Holder
}

type messageFate struct {
	requestDelay, replyDelay time.Duration
	requestLost              bool
	replyLost                bool
}

var errConnectionCut = errors.New("connection cut")

// newLink returns one client's connection to one server. It delays or drops each message as fateOf
// says. As on a real network, a request travels on after ctx has ended. The test's cleanup waits
// for all messages to arrive, since those that Close sends may be late too.
func newLink(t testing.TB, to backend.Backend, fateOf func(op string, l backend.Lease) messageFate) backend.Backend {
	var underway sync.WaitGroup // messages in flight, which may outlive their calls
	t.Cleanup(underway.Wait)
	return backendtest.Through(to, func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
		f := fateOf(c.Verb, c.Lease)
		type answer struct {
			lease backend.Lease
			err   error
		}
		answers := make(chan answer, 1)
		underway.Go(func() {
			time.Sleep(f.requestDelay)
			if f.requestLost {
				return
			}
			got, err := next(ctx, c.Lease)
			time.Sleep(f.replyDelay)
			if !f.replyLost {
				answers <- answer{got, err}
			}
		})
		select {
		case a := <-answers:
			return a.lease, a.err
		case <-ctx.Done():
			return backend.Lease{}, fmt.Errorf("%w: %w", errConnectionCut, ctx.Err())
		}
	})
}

// cluster is a set of servers. Each client reaches them through a quorum of its own.
type cluster []*modelServer

func newCluster(counters ...backend.Token) cluster {
	var c cluster
	for _, n := range counters {
		c = append(c, newServer(n))
	}
	return c
}

// newClient returns a quorum that stands for a separate process. route decides the fate of each of
// its messages.
func (c cluster) newClient(t testing.TB, o *quorum.Options, route func(node int, op string, l backend.Lease) messageFate) *quorum.Backend {
	t.Helper()
	var nodes []backend.Backend
	for i, s := range c {
		nodes = append(nodes, newLink(t, s, func(op string, l backend.Lease) messageFate {
			if route == nil {
				return messageFate{}
			}
			return route(i, op, l)
		}))
	}
	q, err := quorum.New(nodes, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := q.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return q
}

func (c cluster) lockedNodeCount() int {
	n := 0
	for _, s := range c {
		if s.holder() != "" {
			n++
		}
	}
	return n
}

// reachOnly returns a route on which only the given nodes are reachable.
func reachOnly(nodes ...int) func(int, string, backend.Lease) messageFate {
	return func(node int, _ string, _ backend.Lease) messageFate {
		for _, n := range nodes {
			if n == node {
				return messageFate{requestDelay: time.Millisecond}
			}
		}
		return messageFate{requestLost: true}
	}
}

func leaseFor(owner string) backend.Lease {
	return backend.Lease{Key: "k", Owner: owner, TTL: 8 * time.Second, Start: time.Now()}
}

func (c cluster) owners() []string {
	var all []string
	for _, s := range c {
		all = append(all, s.holder())
	}
	return all
}
