package network

import (
	"bufio"
	"bytes"
	"slices"
	"sync"
	"time"
)

// heldRequest is a request that KeepBack holds, so that it arrives after its client's later
// requests.
type heldRequest struct {
	match    []byte
	requests []request
	sent     bool // deliver was called, so no request is caught any more
}

// KeepBack holds back the next request that contains match, together with everything sent at the
// same time, and resets its connection. Other connections are not affected. Calling deliver sends
// the request to the server, and reports whether there was one.
func (p *Proxy) KeepBack(match string) (deliver func() bool) {
	s := &heldRequest{match: []byte(match)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heldRequests = append(p.heldRequests, s)
	return sync.OnceValue(func() bool {
		p.mu.Lock()
		requests, target := s.requests, p.target
		s.sent = true
		p.mu.Unlock()
		return len(requests) > 0 && deliverAll(target, requests)
	})
}

// deliverAll sends the requests on a new connection, and reports whether all were answered.
func deliverAll(target string, requests []request) bool {
	c, err := dial(target)
	if err != nil {
		return false
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(10 * time.Second))
	in := bufio.NewReader(c)
	for _, r := range requests {
		if _, err := c.Write(r.raw); err != nil {
			return false
		}
		if _, err := readReply(in); err != nil {
			return false
		}
	}
	return true
}

// holdBackIfMatched holds back requests that were sent together, if any of them matches a KeepBack.
// It reports whether it did.
func (p *Proxy) holdBackIfMatched(together []request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.heldRequests {
		if !s.sent && s.requests == nil && slices.ContainsFunc(together, func(r request) bool { return bytes.Contains(r.raw, s.match) }) {
			s.requests = together
			return true
		}
	}
	return false
}
