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

// orderedServer is a server that keeps the backend contract however late messages are. Of two
// messages for the same owner, the earlier takes effect first, or never. After the server has lost
// its data, it is quarantined until the lost leases have ended.
type orderedServer struct {
	*backendtest.Double
	server         *modelServer
	mu             sync.Mutex
	lastSeqByOwner map[string]backend.Token // the number of the last message for each owner
	quarantineEnds time.Time
}

func newOrderedServer(s *modelServer) *orderedServer {
	o := &orderedServer{server: s, lastSeqByOwner: make(map[string]backend.Token)}
	o.Double = backendtest.Through(s, o.admit)
	return o
}

// numberMessages wraps a link to an orderedServer. It puts each message's sequence number in
// Lease.First, which calls don't otherwise use. hintDelay says how long Wait takes to return.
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

// errOvertaken is the answer to an outdated message, for which nobody waits any more.
var errOvertaken = errors.New("a later message was here first")

func (o *orderedServer) checkOvertaken(l backend.Lease) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lastSeqByOwner[l.Owner] = max(o.lastSeqByOwner[l.Owner], l.First)
	return l.First < o.lastSeqByOwner[l.Owner]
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

// restartEmpty simulates a restart that loses the data. The quarantine outlasts ttl, which is the
// longest term in use.
func (o *orderedServer) restartEmpty(ttl time.Duration) {
	o.mu.Lock()
	o.quarantineEnds = time.Now().Add(ttl + 10*ms)
	o.mu.Unlock()
	o.server.wipe()
}
