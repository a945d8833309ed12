package network

import (
	"bufio"
	"io"
	"time"
)

func (l *link) readRequests(in *bufio.Reader) (pc parcel, err error) {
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
func (l *link) passRequests(pc parcel) bool {
	l.p.countRequests(len(pc.requests))
	if l.p.keepsBack(pc.requests) {
		return false
	}
	if l.losing.Load() == nil { // else this connection has its fault already
		switch f := l.p.meets(pc.requests); {
		case f == nil:
		case f.request:
			f.happened()
			return false
		default:
			l.losing.Store(f)
		}
	}
	var raw []byte
	locks, on := 0, true
	for _, r := range pc.requests {
		if on = l.befall(r); !on {
			break
		}
		raw = append(raw, r.raw...)
		if r.mutates() {
			locks++
		}
	}
	_, err := l.ends[ToServer].Write(raw)
	for range locks {
		l.p.passed(Request)
	}
	return on && err == nil
}

// befall applies a random fault to a request. It returns false if the connection ends instead of
// carrying the request.
func (l *link) befall(r request) bool {
	if r.verb == "subscribe" {
		l.hears.Store(true)
	}
	if !r.mutates() {
		return true
	}
	l.awaited.Store(true)
	switch l.p.drawRequest() {
	case loseRequest:
		l.p.counts.LostRequests.Add(1)
		return false
	case loseReply:
		l.p.counts.LostReplies.Add(1)
		l.losing.CompareAndSwap(nil, &loss{done: make(chan struct{})})
	case late:
		l.p.counts.Late.Add(1)
		l.p.later(r)
		return false
	case twice:
		l.p.counts.Twice.Add(1)
		l.p.later(r)
	}
	return true
}

// later delivers a request on a connection of its own, after a while.
func (p *Proxy) later(r request) {
	p.mu.Lock()
	target := p.target
	p.mu.Unlock()
	wait := p.pause(Latest)
	p.wg.Go(func() {
		select {
		case <-p.closed:
			return
		case <-time.After(wait):
		}
		c, err := dial(target)
		if err != nil {
			return // it is lost
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(5 * time.Second))
		if _, err := c.Write(r.raw); err == nil {
			io.ReadFull(c, make([]byte, 1)) // it has been carried out
		}
	})
}

// readReplies reads what came together, but for the pushes that do not pass.
func (l *link) readReplies(in *bufio.Reader) (pc parcel, err error) {
	pushed := false
	for first := true; first || in.Buffered() > 0; first = false {
		r, err := readReply(in)
		if err != nil {
			return pc, err
		}
		if f := l.losing.Load(); f != nil {
			f.happened() // before anybody can notice
			if !f.keep {
				l.end(true)
			}
			continue
		}
		if rewrite := l.p.rewrite.Load(); rewrite != nil {
			r.raw = []byte(rewrite.Replace(string(r.raw)))
		}
		if r.push && l.hears.Load() {
			if !l.passPush(r.raw) {
				continue
			}
			pushed = true
		}
		pc.replies = append(pc.replies, r.raw...)
	}
	if l.awaited.Swap(false) {
		pc.moments = append(pc.moments, Reply)
	}
	if pushed {
		pc.moments = append(pc.moments, Push)
	}
	return pc, nil
}

func (l *link) passReplies(pc parcel) bool {
	if !l.arrive(ToClient, pc.due) || !l.send(pc.replies) {
		return false
	}
	for _, at := range pc.moments {
		l.p.passed(at)
	}
	return true
}

// send reports whether everything was written to the client.
func (l *link) send(raw []byte) bool {
	l.writing.Lock()
	defer l.writing.Unlock()
	_, err := l.ends[ToClient].Write(raw)
	return err == nil
}

// passPush says whether a push passes now. The connection goes on in any case.
func (l *link) passPush(raw []byte) bool {
	switch l.p.drawPush() {
	case losePush:
		l.p.counts.LostPushes.Add(1)
		return false
	case latePush:
		l.p.counts.LatePushes.Add(1)
		l.pushLater(raw)
		return false
	case twicePush:
		l.p.counts.TwicePushes.Add(1)
		l.pushLater(raw)
	}
	return true
}

// pushLater delivers a push after a while, behind later ones.
func (l *link) pushLater(raw []byte) {
	due := time.Now().Add(l.p.pause(Latest))
	l.p.wg.Go(func() {
		if l.arrive(ToClient, due) {
			l.send(raw)
		}
	})
}
