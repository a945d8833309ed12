package quorum_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// orderedServer is a server that keeps the contract however late messages are: of two for the
// same owner, the one that was sent first takes effect first, or never. What it forgets,
// it forgets for long enough.
type orderedServer struct {
	*backendtest.Double
	server         *modelServer
	mu             sync.Mutex
	last           map[string]backend.Token // the number of the last message for each owner
	quarantineEnds time.Time                // when it counts again
}

func newOrderedServer(s *modelServer) *orderedServer {
	o := &orderedServer{server: s, last: make(map[string]backend.Token)}
	o.Double = backendtest.Through(s, o.admit)
	return o
}

// numberMessages is a way to an orderly server: First, which says nothing in a call, is the
// number of the message. Hints says how long it takes Wait to return.
func numberMessages(link backend.Backend, sent *atomic.Int64, hintDelay func() time.Duration) backend.Backend {
	d := backendtest.Through(link, func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
		c.Lease.First = backend.Token(sent.Add(1))
		return next(ctx, c.Lease)
	})
	d.OnWait(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
		sleep.For(ctx, hintDelay())
		return backend.Lease{}, ctx.Err()
	})
	return backendtest.Waiting{Double: d}
}

var errOvertaken = errors.New("a later message was here first") // nobody waits for it any more

func (o *orderedServer) checkOvertaken(l backend.Lease) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.last[l.Owner] = max(o.last[l.Owner], l.First)
	return l.First < o.last[l.Owner]
}

func (o *orderedServer) admit(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
	if o.checkOvertaken(c.Lease) {
		return backend.Lease{}, errOvertaken
	}
	if c.Verb == backendtest.Acquire && o.isQuarantined() {
		return backend.Lease{}, &quorum.UncountedError{Reason: quorum.Recovering}
	}
	c.Lease.First = 0
	return next(ctx, c.Lease)
}

func (o *orderedServer) isQuarantined() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return time.Now().Before(o.quarantineEnds)
}

// restartEmpty is a restart without the data; no term is longer than ttl.
func (o *orderedServer) restartEmpty(ttl time.Duration) {
	o.mu.Lock()
	o.quarantineEnds = time.Now().Add(ttl + 10*ms)
	o.mu.Unlock()
	o.server.wipe()
}
