package quorum

import (
	"cmp"
	"container/heap"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/spanbudget"
)

const (
	// maxPending limits the releases that are remembered for one node.
	maxPending = 100_000

	// maxResendBatch limits the pending releases that are sent at the same time.
	maxResendBatch = 64
)

// resendDelay is the time from a node's answer until its pending releases are sent.
const resendDelay = time.Millisecond

// pendingReleases are the releases that did not reach a node. They are sent when it answers again,
// and forgotten when the node can no longer have the lease. Without those releases, the node would
// refuse the key until the lease ends, and one more fault could leave a free lock without a
// majority.
type pendingReleases struct {
	node *node

	mu      sync.Mutex
	queue   releaseQueue
	byOwner map[string]*pendingRelease // indexes the releases in queue

	// timer starts the next attempt to send the releases. It is nil if no attempt is planned.
	timer *time.Timer

	sending bool
	closed  bool
}

// pendingRelease is a release that has yet to reach a node. It holds a reference to its call until
// it is sent or dropped, so that the quorum still remembers that the owner was released.
type pendingRelease struct {
	lease backend.Lease
	call  *call

	// ends is the time by which all terms that the node granted before the release have expired.
	ends time.Time

	since time.Time // when the lease was first requested, or when this release last failed
	index int       // the position in the releaseQueue

	// budget limits the tracing spans of the call that asked for the release.
	budget *spanbudget.Budget
}

// releaseQueue is a heap with the oldest release first. A FIFO queue would not keep that order: a
// release that waits behind an unanswered request may be added after newer releases.
type releaseQueue []*pendingRelease

func (q releaseQueue) Len() int { return len(q) }

func (q releaseQueue) Less(i, j int) bool {
	byAge := q[i].since.Compare(q[j].since)
	byOwner := cmp.Compare(q[i].lease.Owner, q[j].lease.Owner)
	return cmp.Or(byAge, byOwner) < 0
}

func (q releaseQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

func (q *releaseQueue) Push(x any) {
	r := x.(*pendingRelease)
	r.index = len(*q)
	*q = append(*q, r)
}

func (q *releaseQueue) Pop() any {
	last := len(*q) - 1
	r := (*q)[last]
	*q = slices.Delete(*q, last, last+1)
	return r
}

// add remembers a release that did not reach the node.
//
// It skips the release if the node can't have the lease: no request of this owner is unanswered,
// and the node's last answer came before the lease was first requested. So holds that begin and end
// while the node is set aside add nothing to the queue.
func (p *pendingReleases) add(ctx context.Context, l backend.Lease, c *call) {
	// Read the owner's state before the node's health, so that an answer that arrives between the
	// two reads is not missed.
	owner := c.ownerStateOn(p.node.index)
	answeredAt := p.node.health.stateAt(time.Now()).answeredAt
	if owner.unanswered == 0 && owner.askedAt.After(answeredAt) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.byOwner[l.Owner]
	noRoom := old == nil && p.queue.Len() >= maxPending
	if p.closed || noRoom {
		return // drop the release; the lease will expire by itself
	}
	r := &pendingRelease{
		lease:  l,
		call:   p.node.q.order.begin(l.Key, l.Owner),
		ends:   time.Now().Add(l.TTL),
		since:  owner.askedAt,
		budget: spanbudget.From(spanbudget.Share(ctx)),
	}
	if old != nil {
		p.removeLocked(old)
		old.call.end()
	}
	p.pushLocked(r)
	p.armTimerLocked(p.node.q.silenceLimit())
}

func (p *pendingReleases) pushLocked(r *pendingRelease) {
	if p.byOwner == nil {
		p.byOwner = make(map[string]*pendingRelease)
	}
	p.byOwner[r.lease.Owner] = r
	heap.Push(&p.queue, r)
}

func (p *pendingReleases) removeLocked(r *pendingRelease) {
	heap.Remove(&p.queue, r.index)
	delete(p.byOwner, r.lease.Owner)
	if p.queue.Len() == 0 {
		// Free the slice and the map. An outage can make them large, and neither shrinks by itself.
		p.queue = nil
		p.byOwner = nil
	}
}

// armTimerLocked plans the next attempt, unless one is planned or running.
func (p *pendingReleases) armTimerLocked(after time.Duration) {
	underWay := p.sending || p.timer != nil
	if p.queue.Len() > 0 && !underWay && !p.closed {
		p.timer = time.AfterFunc(after, p.onTimer)
	}
}

// sendSoon moves the next attempt to resendDelay from now. It is called when the node has answered.
// The short delay lets any requests that the answer triggers go first.
func (p *pendingReleases) sendSoon() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Reset(resendDelay)
	}
}

func (p *pendingReleases) onTimer() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	if p.closed {
		return
	}
	if left := p.node.health.paceResend(time.Now()); left > 0 {
		p.armTimerLocked(left)
		return
	}
	p.startLocked()
}

func (p *pendingReleases) startLocked() {
	p.sending = p.sending || p.node.q.inFlight.Go(p.send)
}

// send sends the releases until one fails. It sends the first release alone, since the node may
// still be unavailable, and then doubles the size of each batch.
func (p *pendingReleases) send() {
	for size := 1; ; size = min(2*size, maxResendBatch) {
		batch := p.take(size)
		if len(batch) == 0 {
			return
		}
		var all sync.WaitGroup
		var failed atomic.Bool
		for _, r := range batch {
			all.Add(1)
			r.call.sendInOrder(p.node, afterOwn, func() {
				defer all.Done()
				if !p.deliver(r) {
					failed.Store(true)
				}
			})
		}
		all.Wait()
		if failed.Load() {
			p.pause(batch)
			return
		}
	}
}

// take removes and returns up to n releases. It discards a release if its lease has certainly ended
// on the node. If the result is empty, take clears p.sending.
func (p *pendingReleases) take(n int) (batch []*pendingRelease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for p.queue.Len() > 0 && len(batch) < n {
		r := p.queue[0]
		p.removeLocked(r)
		owner := r.call.ownerStateOn(p.node.index)
		if now.Before(owner.mayHoldUntil(r.ends)) {
			batch = append(batch, r)
		} else {
			r.call.end()
		}
	}
	p.sending = len(batch) > 0
	return batch
}

// deliver sends one release, and queues it again if that fails. It reports whether the caller
// should continue with the remaining releases.
func (p *pendingReleases) deliver(r *pendingRelease) bool {
	ctx := spanbudget.With(context.Background(), r.budget)
	ctx = p.node.markIfUngranted(ctx, r.call)
	l := p.node.withOwnerSuffix(r.lease)
	// Count the term from now. The node may have granted the lease just now, however old the
	// request was.
	l.Start = time.Now()
	err := p.node.forceAdmit("release", l.Key).run(ctx, func(ctx context.Context) error {
		return p.node.backend.Release(ctx, l)
	})
	alive := p.node.health.stateAt(time.Now()).answeredAt.After(l.Start)
	p.mu.Lock()
	defer p.mu.Unlock()
	// Don't requeue this release if a newer release of the same owner is pending. The newer release
	// must be kept, since it may also give up the owner's place in the waiters' queue.
	replaced := p.byOwner[r.lease.Owner] != nil
	if isAnswer(err) || p.closed || replaced {
		r.call.end()
	} else {
		r.since = time.Now() // move to the back, so that the other releases get their turn
		p.pushLocked(r)
	}
	// A failure normally stops the sending until the next retry. After close there is no retry, so
	// continue if the node has answered some other request meanwhile.
	return isAnswer(err) || p.closed && alive
}

// pause stops sending after a batch has failed, and schedules the next attempt. It waits longer if
// all leases in the batch have expired, since the node may be gone for good.
func (p *pendingReleases) pause(batch []*pendingRelease) {
	after := p.node.q.opts.NodeTimeout
	if slices.ContainsFunc(batch, func(r *pendingRelease) bool { return time.Now().Before(r.ends) }) {
		after = p.node.q.silenceLimit()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sending = false
	p.armTimerLocked(after)
}

// close makes a last attempt to send the releases if the node is answering, and plans no further
// attempt.
func (p *pendingReleases) close() {
	answers := p.node.health.stateAt(time.Now()).answering
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
	if answers && p.queue.Len() > 0 {
		p.startLocked()
	}
}
