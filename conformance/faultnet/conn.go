package faultnet

import (
	"bytes"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// conn is a proxied connection: one socket to the client, and one to the server.
type conn struct {
	link   *Link
	client *net.TCPConn
	server net.Conn

	answered     chan struct{} // signals that the server has sent something since the last chunk
	serverClosed chan struct{} // closed when the server has ended the connection

	// These are guarded by link.mu.
	answerDue bool // the server has a request that it has not answered
	muted     bool // nothing more reaches the client
}

// chunk is the data that one read from the client has returned.
type chunk struct {
	conn *conn
	data []byte // nil: the client has hung up
}

const bufferSize = 64 << 10

// serve proxies a client's connection until both sides have closed it.
func (l *Link) serve(client *net.TCPConn, to serverAddr) {
	defer resetConn(client)
	remote, err := new(net.Dialer).DialContext(l.ctx, to.network, to.address)
	if err != nil {
		return
	}
	defer remote.Close()
	c := &conn{link: l, client: client, server: remote, answered: make(chan struct{}, 1), serverClosed: make(chan struct{})}
	l.mu.Lock()
	if l.disconnected || l.ctx.Err() != nil {
		l.mu.Unlock()
		return
	}
	l.conns[c] = true
	l.mu.Unlock()

	var wg sync.WaitGroup
	wg.Go(c.forwardRequests)
	c.forwardAnswers()
	wg.Wait()

	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}

// resetConn aborts a connection with a TCP reset, as a failure would.
func resetConn(c *net.TCPConn) {
	c.SetLinger(0)
	c.Close()
}

func (c *conn) forwardRequests() {
	buf := make([]byte, bufferSize)
	for {
		n, err := c.client.Read(buf)
		next := chunk{conn: c}
		if err == nil {
			next.data = bytes.Clone(buf[:n])
		}
		pass, s := c.link.admit(next)
		if s != nil {
			c.delayRequest(next.data, s)
			return
		}
		if pass {
			next.send()
		}
		if err != nil {
			return
		}
	}
}

// admit reports whether a chunk may go to the server now. If a Delay fault catches the chunk, admit
// returns that fault. Any other chunk that does not pass is dropped or held back.
func (l *Link) admit(next chunk) (pass bool, s *delayedRequest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := slices.IndexFunc(l.delays, func(s *delayedRequest) bool { return s.answersToPass == 0 && !s.triggered })
	switch {
	case l.isCut():
		return false, nil
	case due >= 0 && next.data != nil:
		l.delays[due].triggered, next.conn.muted = true, true
		return false, l.delays[due]
	case l.activeHolds > 0:
		l.heldChunks = append(l.heldChunks, next)
		return false, nil
	}
	return true, nil
}

// send passes a chunk to the server. It ignores a failure, which forwardAnswers also notices.
func (k chunk) send() {
	c := k.conn
	if k.data == nil {
		if half, ok := c.server.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
			c.server.Close()
		}
		return
	}
	c.link.mu.Lock()
	c.answerDue = true
	c.link.mu.Unlock()
	select {
	case <-c.answered:
	default:
	}
	c.server.Write(k.data)
}

const (
	// restOfRequestTimeout is how long a client has to finish writing a delayed request.
	restOfRequestTimeout = 20 * time.Millisecond

	// delayedAnswerTimeout is how long the server has to answer a delayed request, and then to
	// close the connection. Some servers drop the request of a client that has hung up.
	delayedAnswerTimeout = 2 * time.Second
)

// delayRequest resets the client's connection, and forwards the request once s.send is closed.
func (c *conn) delayRequest(request []byte, s *delayedRequest) {
	defer close(s.arrived)
	c.client.SetReadDeadline(time.Now().Add(restOfRequestTimeout))
	rest, _ := io.ReadAll(c.client)
	resetConn(c.client)
	select {
	case <-s.send:
	case <-c.link.ctx.Done():
		return
	}
	chunk{c, append(request, rest...)}.send()
	c.awaitAnswer(delayedAnswerTimeout)
	chunk{conn: c}.send()
	select {
	case <-c.serverClosed:
	case <-time.After(delayedAnswerTimeout):
	}
}

func (c *conn) awaitAnswer(limit time.Duration) {
	select {
	case <-c.answered:
	case <-c.serverClosed:
	case <-time.After(limit):
	}
}

func (c *conn) forwardAnswers() {
	defer close(c.serverClosed)
	buf := make([]byte, bufferSize)
	for {
		n, err := c.server.Read(buf)
		pass, wait := c.receive(n > 0)
		select {
		case c.answered <- struct{}{}:
		default:
		}
		if wait > 0 {
			sleep.For(c.link.ctx, wait)
		}
		if pass && n > 0 {
			c.client.Write(buf[:n]) // ignore errors: forwardRequests handles a client's hang-up
		}
		if err != nil {
			if pass {
				c.client.Close()
			}
			return
		}
	}
}

// receive decides whether the server's data, or the end of its connection, reaches the client, and
// with what delay. It also counts answers, since some faults are triggered by an answer.
func (c *conn) receive(data bool) (pass bool, wait time.Duration) {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.muted || l.isCut() {
		return false, 0
	}
	if !c.answerDue || !data { // a greeting, a notification or the rest of an answer
		return true, 0
	}
	c.answerDue = false
	if l.cut != nil && l.cut.countAnswer() {
		return false, 0
	}
	if slices.ContainsFunc(l.replyLosses, (*pendingFault).countAnswer) {
		c.muted = true
		resetConn(c.client)
		return false, 0
	}
	for _, s := range l.delays {
		s.answersToPass = max(0, s.answersToPass-1)
	}
	return true, l.slowBy
}

// countAnswer counts an answer, and reports whether that answer triggers the fault.
func (t *pendingFault) countAnswer() bool {
	if t.answersToPass > 0 || t.triggered {
		t.answersToPass = max(0, t.answersToPass-1)
		return false
	}
	t.triggered = true
	return true
}
