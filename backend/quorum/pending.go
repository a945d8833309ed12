package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// pendingReleases are the releases that did not reach a node. They are sent when it answers
// again, and forgotten when the lease has ended by itself.
type pendingReleases struct {
	node *node

	mu      sync.Mutex
	all     []pendingRelease // one for each owner, the oldest first
	timer   *time.Timer      // the next attempt to send them; nil: none
	sending bool
	closed  bool
}

// pendingRelease ends its call when it is sent or forgotten, so the owner is known as released
// until then.
type pendingRelease struct {
	lease backend.Lease
	call  *call
}

// add remembers a release that did not reach the node.
//
// Unless an acquire of this owner is known to be unanswered, the node can only have granted it
// if it has answered anything since. So what is remembered does not grow with the number of
// holds that come and go while the node is silent.
func (p *pendingReleases) add(l backend.Lease, c *call) {
	unanswered, asked := c.isUnanswered(p.node.index) // before lastAnswer: an answer may come between
	possible := !asked.After(p.node.health.lastAnswer())
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.armLocked()
	full := len(p.all) >= p.node.q.opts.MaxInFlight
	if p.closed || !unanswered && (full || !possible) {
		return // it ends by its term
	}
	l.Start = time.Now() // the node may have granted it as late as that, whenever it was asked for
	r := pendingRelease{l, p.node.q.order.begin(l.Key, l.Owner)}
	if i := p.of(l.Owner); i >= 0 {
		p.all[i].call.end()
		p.all[i] = r
	} else {
		p.all = append(p.all, r)
	}
}

// of is where the owner's release is, or -1.
func (p *pendingReleases) of(owner string) int {
	return slices.IndexFunc(p.all, func(r pendingRelease) bool { return r.lease.Owner == owner })
}

// armLocked sees to it that what is pending is tried some time.
func (p *pendingReleases) armLocked() {
	if len(p.all) > 0 && !p.sending && !p.closed && p.timer == nil {
		p.timer = time.AfterFunc(p.node.health.interval, p.send)
	}
}

// sendSoon has them sent behind what an answer of the node sets off.
func (p *pendingReleases) sendSoon() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Reset(time.Millisecond)
	}
}

// send sends them one after the other, until one fails.
func (p *pendingReleases) send() {
	if !p.begin() {
		return
	}
	defer p.node.q.inFlight.end()
	for {
		r, ok := p.next()
		if !ok {
			return
		}
		if err := p.sendOne(r); !isAnswer(err) {
			p.stop(r)
			return
		}
		r.call.end()
	}
}

func (p *pendingReleases) begin() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	if p.closed || p.sending || p.node.q.inFlight.begin() != nil {
		return false
	}
	p.sending = true
	return true
}

// next takes a release that still matters; when there is none, sending ends.
func (p *pendingReleases) next() (pendingRelease, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.all) > 0 {
		r := p.all[0]
		p.all[0] = pendingRelease{}
		p.all = p.all[1:]
		if !r.lease.Ended(time.Now()) && !p.closed {
			return r, true
		}
		r.call.end()
	}
	p.all, p.sending = nil, false
	return pendingRelease{}, false
}

func (p *pendingReleases) sendOne(r pendingRelease) error {
	request := r.call.queue(p.node.index, false)
	defer request.done()
	request.wait()
	return p.node.forcePermit("release", r.lease.Key).request(context.Background(), func(ctx context.Context) error {
		return p.node.backend.Release(ctx, p.node.withOwnerSuffix(r.lease))
	})
}

// stop keeps r, which failed, unless the owner was released again meanwhile: that may give up
// a place in line too.
func (p *pendingReleases) stop(r pendingRelease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sending = false
	if p.of(r.lease.Owner) < 0 {
		p.all = append(p.all, r)
	} else {
		r.call.end()
	}
	p.armLocked()
}

// close forgets them: they end by their terms.
func (p *pendingReleases) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
	}
}
