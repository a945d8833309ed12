package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// op is the kind of a message or a call.
type op int

const (
	opAcquire op = iota
	opRenew
	opRelease
	opWait
	opSweep // a release that nobody waits for
	opIdentity
	opDraw // a request for a token from a fencing.Source
	opApp  // what the program itself does
	opWake
	opTransfer
	opRevoke
	opPark
	opInspect
	opGuard
	opRegister
	numOps
)

var opNames = [...]string{"acquire", "renew", "release", "wait", "sweep", "identity", "draw", "app", "wake", "transfer", "revoke", "park", "inspect", "guard", "register"}

func (o op) String() string { return opNames[o] }

var (
	errRefused = fmt.Errorf("%w: connection refused", backend.ErrUnavailable)
	errSilent  = fmt.Errorf("%w: no answer", backend.ErrUnavailable)
)

// messageFate is what happens to one message and its answer.
type messageFate struct {
	requestDelay, replyDelay time.Duration
	duplicateDelay           time.Duration // if set, a copy of the request arrives this much later
	requestLost, replyLost   bool
	refused                  bool          // a node that is down refuses instead of staying silent
	jitter                   time.Duration // a short delay that keeps messages from coinciding
}

// drawFate decides pseudo-randomly whether a message is delayed, lost or duplicated. The result
// depends on the client, the node, the op, the owner, and nth, the number of such messages before.
func (d *driver) drawFate(op op, o owner, nth int) messageFate {
	p, now := d.w.plan, d.w.now()
	r := newRandStream(p.Seed, 2, d.c.id, d.n.id, int(op), o.client, o.key, o.n, nth)
	f := messageFate{
		requestDelay: 20*time.Microsecond + r.below(p.Latency),
		replyDelay:   20*time.Microsecond + r.below(p.Latency),
		refused:      r.percent(50),
		jitter:       1 + r.below(50*time.Microsecond),
	}
	slow, twice := r.percent(p.Slow), r.percent(p.Twice)
	late, lag := r.below(2*p.TTL), d.w.lag(d.n.id, now)
	lost, mute := r.percent(d.c.plan.Loss), r.percent(d.c.plan.Loss)
	if now >= faultsEnd {
		return f
	}
	f.requestLost, f.replyLost = lost, mute
	f.requestDelay += r.below(lag) + d.w.extraLinkDelay(d.c.id, d.n.id, Requests, now)
	f.replyDelay += r.below(lag) + d.w.extraLinkDelay(d.c.id, d.n.id, Replies, now)
	if slow {
		f.requestDelay += late
	}
	if twice {
		f.duplicateDelay = 1 + r.below(p.TTL)
	}
	return f
}

// roundTrip sends one request and waits for its answer. As on a real network, the request stays in
// flight after ctx has ended. settled is false if the request, or a duplicate of it, may still
// arrive at the node.
func (d *driver) roundTrip(ctx context.Context, op op, o owner, do func() reply) (r reply, settled bool, err error) {
	nth := d.countMessage(op, o)
	f := d.drawFate(op, o, nth)
	d.c.sleepAfterResume(f.jitter)
	w := d.w
	if w.refuses(d.c.id, d.n.id, w.now()) {
		w.log.recordSend(d.c.id, d.n.id, op, o, messageFate{requestLost: true})
		d.c.sleepAfterResume(f.jitter)
		return reply{}, true, errRefused
	}
	w.log.recordSend(d.c.id, d.n.id, op, o, f)
	answers := make(chan reply, 2)
	refused := make(chan struct{}, 1)
	arrive := func(last bool) func() {
		return func() { d.arrive(f, op, o, do, last, answers, refused) }
	}
	if !f.requestLost {
		w.after(f.requestDelay, arrive(f.duplicateDelay == 0))
	}
	if f.duplicateDelay != 0 {
		w.after(f.requestDelay+f.duplicateDelay, arrive(true))
	}
	select {
	case r := <-answers:
		return r, f.duplicateDelay == 0, nil
	case <-refused:
		return reply{}, f.duplicateDelay == 0, errRefused
	case <-ctx.Done():
		time.Sleep(f.jitter)
		return reply{}, false, fmt.Errorf("%w: %w", errSilent, ctx.Err())
	}
}

// arrive delivers a request to the node. If the node is frozen, delivery waits until it resumes.
func (d *driver) arrive(f messageFate, op op, o owner, do func() reply, last bool, answers chan<- reply, refused chan<- struct{}) {
	w, now := d.w, d.w.now()
	if w.isCut(d.c.id, d.n.id, Requests, now) {
		return
	}
	if thaw := w.frozenUntil(d.n.id, now); thaw > now {
		w.after(thaw-now+f.jitter, func() { d.arrive(f, op, o, do, last, answers, refused) })
		return
	}
	d.n.mu.Lock()
	if d.n.down {
		d.n.mu.Unlock()
		if f.refused && last {
			d.reply(f, func() { refused <- struct{}{} })
		}
		return
	}
	r := do()
	d.n.mu.Unlock()
	w.log.recordArrival(d.c.id, d.n.id, op, o, r)
	if op == opAcquire && r.status == statusYes {
		d.n.triggerArmedFault(o)
	}
	if last && !f.replyLost {
		d.reply(f, func() { answers <- r })
	}
}

// reply delivers a reply or a release notification to the client, after f.replyDelay.
func (d *driver) reply(f messageFate, deliver func()) {
	d.w.after(f.replyDelay, func() { d.deliver(f, deliver) })
}

// deliver passes a reply to the client, or drops it if the link is cut. A paused client gets the
// reply when it resumes.
func (d *driver) deliver(f messageFate, deliver func()) {
	w, now := d.w, d.w.now()
	if w.isCut(d.c.id, d.n.id, Replies, now) {
		return
	}
	if wake := w.clientStoppedUntil(d.c.id, now); wake > now {
		w.after(wake-now+f.jitter, func() { d.deliver(f, deliver) })
		return
	}
	deliver()
}
