package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/batch"
	"github.com/distmutex/distmutex/internal/stack"
)

// This file sends the usual Acquires and Releases of concurrent calls to a node together. A batch has one
// goroutine, one time-out and one entry in the node's health, where each request would have its own.

const (
	// minBusyCalls is how many Acquires and Releases have to be in progress for a request to join a batch.
	// With fewer, batches are so small that they cost more than they save.
	minBusyCalls = 16

	minBatchSize = 2

	// maxBatchSize keeps a batch from blocking a server for more than about half a millisecond.
	maxBatchSize = 128
)

// batchPolicy says when a quorum forms batches.
type batchPolicy struct {
	calls  atomic.Int32 // the Acquires and Releases in progress
	forced bool         // see batch.Force
	fill   func()       // lets the goroutines that are about to make a request join a new batch
}

func init() {
	batch.Enable = func(quorum any, nodes []batch.Node) {
		for i, n := range quorum.(*Backend).nodes {
			n.batches.node, n.batches.open = nodes[i], make(map[batch.Kind]*openBatch)
		}
	}
	batch.Force = func(quorum any, fill func()) {
		p := &quorum.(*Backend).batching
		p.forced, p.fill = true, fill
	}
}

// nodeBatches collects the batches for one node. A batch waits for no other batch: that would make
// batches larger, but a distant node slower.
type nodeBatches struct {
	node batch.Node // nil if the node takes none

	mu   sync.Mutex
	open map[batch.Kind]*openBatch // the batches that further requests may join
}

type openBatch struct {
	ctx     context.Context // that of the first member, for its values
	members []batchMember
}

// batchMember is an Acquire or a Release whose turn has come. It ends by goAlone or by endInBatch.
type batchMember interface {
	lease() backend.Lease

	// goAlone sends the request by itself. after is what has become of it in the batch.
	goAlone(after batch.State)

	// endInBatch casts the vote, and leaves the line. quarantine says why the node's grants don't count.
	endInBatch(r *batch.Request, quarantine error)
}

// submit sends a usual request in a batch if the quorum is busy and the node is well, and otherwise alone.
func (nr nodeRequest) submit(ctx context.Context, kind batch.Kind, m batchMember) {
	isBusy := nr.q.batching.calls.Load() >= minBusyCalls || nr.q.batching.forced
	mayJoin := isBusy && nr.batches.node != nil && !nr.forced && nr.server.isVerified() && nr.batches.node.TakesBatches()
	if !mayJoin || !tryTakeSlot(nr.slots) {
		m.goAlone(batch.Unsent)
		return
	}
	nr.batches.mu.Lock()
	defer nr.batches.mu.Unlock()
	b := nr.batches.open[kind]
	if b == nil || len(b.members) == maxBatchSize {
		b = &openBatch{ctx: ctx, members: make([]batchMember, 0, minBusyCalls)}
		nr.batches.open[kind] = b
		go nr.node.fillAndSend(kind, b)
	}
	b.members = append(b.members, m)
}

// fillAndSend is the goroutine of a batch.
func (n *node) fillAndSend(kind batch.Kind, b *openBatch) {
	stack.Grow()
	n.q.batching.fill()
	n.batches.mu.Lock()
	if n.batches.open[kind] == b {
		delete(n.batches.open, kind)
	}
	n.batches.mu.Unlock()

	requests := make([]batch.Request, len(b.members))
	for i, m := range b.members {
		requests[i].Lease = n.withOwnerSuffix(m.lease())
	}
	var send func(context.Context) error
	isLargeEnough := len(requests) >= minBatchSize || n.q.batching.forced
	if isLargeEnough && !n.health.stateAt(time.Now()).aside {
		send = n.batches.node.Prepare(kind, requests)
	}
	for i, m := range b.members {
		if requests[i].State == batch.Unsent { // it must not wait for the others' round trip
			<-n.slots
			m.goAlone(batch.Unsent)
			b.members[i] = nil
		}
	}
	if send != nil {
		err := n.forceAdmit(string(kind.Op), "").runInSlot(b.ctx, send)
		n.endBatch(kind, b.members, requests, err)
	}
}

// endBatch ends the members, other than nil, of a batch whose round trip has ended with err.
//
// After a time-out they have used up their time on this node, and fail. After any other failure they go
// alone, since the cause may be the batch, or the key of one member.
func (n *node) endBatch(kind batch.Kind, members []batchMember, requests []batch.Request, err error) {
	timeout, timedOut := errors.AsType[*timeoutError](err)
	var quarantine error
	if i := slices.IndexFunc(requests, isDecided); i >= 0 && kind.Op == backend.OpAcquire {
		quarantine = n.updateQuarantine(requests[i].Err)
	}
	for i, m := range members {
		if m == nil {
			continue
		}
		<-n.slots
		r := &requests[i]
		if r.State != batch.Decided {
			if !timedOut {
				m.goAlone(r.State)
				continue
			}
			r.Err = timeout
		}
		r.Err = n.wrap(string(kind.Op), m.lease().Key, r.Err)
		m.endInBatch(r, quarantine)
	}
}

func isDecided(r batch.Request) bool { return r.State == batch.Decided }
