package network

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// plannedLoss is a fault that waits for a matching request, and then loses the request or its
// reply.
type plannedLoss struct {
	match         []byte
	matchesLeft   int
	loseRequest   bool
	withholdReply bool // drop the reply, but leave the connection open
	done          chan struct{}
	once          sync.Once
}

func (f *plannedLoss) markDone() { f.once.Do(func() { close(f.done) }) }

// LoseReply drops the reply to the n-th request from now that contains match ("" matches any). The
// proxy forwards that request, discards the reply and resets the connection, so the client can't
// know that the server executed the request. The returned channel is closed once the reply is
// dropped.
//
// Commands that a client sends together, as in a pipeline, count as one request.
func (p *Proxy) LoseReply(n int, match string) <-chan struct{} {
	return p.planLoss(&plannedLoss{match: []byte(match), matchesLeft: n})
}

// LoseRequest drops the n-th request from now that contains match, and resets its connection. The
// client sees the same failure as with LoseReply, but the server never executes the request.
func (p *Proxy) LoseRequest(n int, match string) <-chan struct{} {
	return p.planLoss(&plannedLoss{match: []byte(match), matchesLeft: n, loseRequest: true})
}

// KeepReply is like LoseReply, but the connection stays open and delivers nothing more. It is for a
// client with a time-out.
func (p *Proxy) KeepReply(n int, match string) <-chan struct{} {
	return p.planLoss(&plannedLoss{match: []byte(match), matchesLeft: n, withholdReply: true})
}

func (p *Proxy) planLoss(f *plannedLoss) <-chan struct{} {
	f.done = make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.losses = append(p.losses, f)
	return f.done
}

// takeLossFor returns the loss, if any, that applies to requests which were sent together.
func (p *Proxy) takeLossFor(together []request) *plannedLoss {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, f := range p.losses {
		if !slices.ContainsFunc(together, func(r request) bool { return bytes.Contains(r.raw, f.match) }) {
			continue
		}
		if f.matchesLeft--; f.matchesLeft == 0 {
			p.losses = append(p.losses[:i:i], p.losses[i+1:]...)
			return f
		}
	}
	return nil
}

// Rates are the probabilities of each fault for a message.
type Rates struct {
	// These faults hit the requests of a lock.
	LoseRequest float64 // not carried out, and the connection ends
	LoseReply   float64 // carried out, and the connection ends without a reply
	Late        float64 // the connection ends; the request is carried out later
	Twice       float64 // carried out, and once more later, on another connection

	// These faults hit Pub/Sub messages. The connection stays open.
	LosePush  float64 // the message is dropped
	LatePush  float64 // the message is delayed, so later messages overtake it
	TwicePush float64 // the message is delivered now, and again later
}

// Counts records how often each fault occurred.
type Counts struct {
	LostRequests, LostReplies, Late, Twice, Cut atomic.Int64
	LostPushes, LatePushes, TwicePushes         atomic.Int64
}

// MaxHoldBack is the longest time for which a request or a push is held back.
const MaxHoldBack = 1500 * time.Millisecond

// Random injects random faults into messages from now on.
func (p *Proxy) Random(r Rates) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rates = r
}

// faultKind is the fault, if any, that a message gets.
type faultKind int

const (
	loseRequest faultKind = iota
	loseReply
	lateRequest
	duplicateRequest
	losePush
	latePush
	duplicatePush
	noFault
)

// pickRequestFault picks a random fault for a request, or noFault.
func (p *Proxy) pickRequestFault() faultKind {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pickFault(loseRequest, p.rates.LoseRequest, p.rates.LoseReply, p.rates.Late, p.rates.Twice)
}

// pickPushFault picks a random fault for a Pub/Sub message, or noFault.
func (p *Proxy) pickPushFault() faultKind {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pickFault(losePush, p.rates.LosePush, p.rates.LatePush, p.rates.TwicePush)
}

// pickFault picks a fault at random, or noFault. shares[i] is the probability of the fault first+i.
// p.mu must be held.
func (p *Proxy) pickFault(first faultKind, shares ...float64) faultKind {
	at := p.rng.Float64()
	for i, share := range shares {
		if at < share {
			return first + faultKind(i)
		}
		at -= share
	}
	return noFault
}

// randDuration returns a random duration up to longest.
func (p *Proxy) randDuration(longest time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Duration(p.rng.Int64N(int64(longest) + 1))
}

// Moment is the kind of event that Trap waits for: the proxy has forwarded a lock request, its
// reply, or a Pub/Sub message.
type Moment int

const (
	Request Moment = iota
	Reply
	Push
	Moments = iota
)

type trap struct {
	act         func()
	at          Moment
	momentsLeft int // act is called when this reaches zero
}

// Trap calls f once, when the proxy has forwarded n more messages of the given kind: lock requests,
// replies to them, or pushes.
func (p *Proxy) Trap(at Moment, n int, f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trap = trap{f, at, n}
}

// noteForwarded counts a forwarded message, and calls the function given to Trap when its countdown
// reaches zero.
func (p *Proxy) noteForwarded(at Moment) {
	p.mu.Lock()
	act := p.trap.act
	if at != p.trap.at {
		act = nil
	} else if p.trap.momentsLeft--; p.trap.momentsLeft > 0 {
		act = nil
	} else {
		p.trap.act = nil
	}
	p.mu.Unlock()
	if act != nil {
		act()
	}
}
