package network

import (
	"bufio"
	"io"
	"time"
)

func (l *link) readRequests(in *bufio.Reader) (pc chunk, err error) {
	for first := true; first || in.Buffered() > 0; first = false {
		r, err := readRequest(in)
		if err != nil {
			return pc, err
		}
		pc.requests = append(pc.requests, r)
	}
	return pc, nil
}

// passRequests forwards requests, keeping together those that arrived together. It returns false if
// the connection has to end.
func (l *link) passRequests(pc chunk) bool {
	l.p.countRequests(len(pc.requests))
	if l.p.holdBackIfMatched(pc.requests) {
		return false
	}
	if l.nextReplyLoss.Load() == nil { // otherwise this connection has a fault already
		switch f := l.p.takeLossFor(pc.requests); {
		case f == nil:
		case f.loseRequest:
			f.markDone()
			return false
		default:
			l.nextReplyLoss.Store(f)
		}
	}
	var raw []byte
	locks, on := 0, true
	for _, r := range pc.requests {
		if on = l.applyRandomFault(r); !on {
			break
		}
		raw = append(raw, r.raw...)
		if r.mutates() {
			locks++
		}
	}
	_, err := l.ends[ToServer].Write(raw)
	for range locks {
		l.p.noteForwarded(Request)
	}
	return on && err == nil
}

// applyRandomFault applies a random fault to r. It returns false if the fault closes the connection
// instead of forwarding r.
func (l *link) applyRandomFault(r request) bool {
	if r.verb == "subscribe" {
		l.subscribed.Store(true)
	}
	if !r.mutates() {
		return true
	}
	l.awaitsLockReply.Store(true)
	switch l.p.pickRequestFault() {
	case loseRequest:
		l.p.counts.LostRequests.Add(1)
		return false
	case loseReply:
		l.p.counts.LostReplies.Add(1)
		l.nextReplyLoss.CompareAndSwap(nil, &plannedLoss{done: make(chan struct{})})
	case lateRequest:
		l.p.counts.Late.Add(1)
		l.p.deliverLater(r)
		return false
	case duplicateRequest:
		l.p.counts.Twice.Add(1)
		l.p.deliverLater(r)
	}
	return true
}

// deliverLater delivers a request on a connection of its own, after a while.
func (p *Proxy) deliverLater(r request) {
	p.mu.Lock()
	target := p.target
	p.mu.Unlock()
	wait := p.randDuration(MaxHoldBack)
	p.wg.Go(func() {
		select {
		case <-p.closed:
			return
		case <-time.After(wait):
		}
		c, err := dial(target)
		if err != nil {
			return // the request is lost
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(5 * time.Second))
		if _, err := c.Write(r.raw); err == nil {
			io.ReadFull(c, make([]byte, 1)) // wait until the server has run the request
		}
	})
}

// readReplies reads the replies that arrived together. It leaves out pushes that a fault drops or
// delays.
func (l *link) readReplies(in *bufio.Reader) (pc chunk, err error) {
	pushed := false
	for first := true; first || in.Buffered() > 0; first = false {
		r, err := readReply(in)
		if err != nil {
			return pc, err
		}
		if f := l.nextReplyLoss.Load(); f != nil {
			f.markDone() // signal the loss before the client can notice it
			if !f.withholdReply {
				l.end(true)
			}
			continue
		}
		if rewrite := l.p.rewrite.Load(); rewrite != nil {
			r.raw = []byte(rewrite.Replace(string(r.raw)))
		}
		if r.push && l.subscribed.Load() {
			if !l.passPush(r.raw) {
				continue
			}
			pushed = true
		}
		pc.replies = append(pc.replies, r.raw...)
	}
	if l.awaitsLockReply.Swap(false) {
		pc.moments = append(pc.moments, Reply)
	}
	if pushed {
		pc.moments = append(pc.moments, Push)
	}
	return pc, nil
}

func (l *link) passReplies(pc chunk) bool {
	if !l.waitUntilDeliverable(ToClient, pc.due) || !l.send(pc.replies) {
		return false
	}
	for _, at := range pc.moments {
		l.p.noteForwarded(at)
	}
	return true
}

// send writes raw to the client, and reports whether the write succeeded.
func (l *link) send(raw []byte) bool {
	l.clientWriteMu.Lock()
	defer l.clientWriteMu.Unlock()
	_, err := l.ends[ToClient].Write(raw)
	return err == nil
}

// passPush applies a random fault to a push, and reports whether to forward the push now. The
// connection stays open in any case.
func (l *link) passPush(raw []byte) bool {
	switch l.p.pickPushFault() {
	case losePush:
		l.p.counts.LostPushes.Add(1)
		return false
	case latePush:
		l.p.counts.LatePushes.Add(1)
		l.pushLater(raw)
		return false
	case duplicatePush:
		l.p.counts.TwicePushes.Add(1)
		l.pushLater(raw)
	}
	return true
}

// pushLater delivers a push after a while, behind later ones.
func (l *link) pushLater(raw []byte) {
	due := time.Now().Add(l.p.randDuration(MaxHoldBack))
	l.p.wg.Go(func() {
		if l.waitUntilDeliverable(ToClient, due) {
			l.send(raw)
		}
	})
}
