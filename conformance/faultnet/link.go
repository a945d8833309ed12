package faultnet

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"
)

// Link is the network between one client and its servers. It ends with the client's test. Its
// methods may be called concurrently.
type Link struct {
	t      testing.TB
	ctx    context.Context // ends when the link is closed
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	proxies map[serverAddr]net.Listener
	conns   map[*conn]bool

	activeHolds  int     // counts both Hold and Pause faults
	heldChunks   []chunk // in the order in which they were sent
	replyLosses  []*pendingFault
	delays       []*delayedRequest
	cut          *pendingFault
	slowBy       time.Duration
	disconnected bool
}

// serverAddr is the address to which a proxy forwards.
type serverAddr struct{ network, address string }

// pendingFault is a fault that triggers after the client has received a number of answers.
type pendingFault struct {
	answersToPass int
	triggered     bool
}

// delayedRequest is a request that is kept back while later ones pass.
type delayedRequest struct {
	pendingFault
	send    chan struct{} // closed when the request may arrive
	arrived chan struct{} // closed when the server has handled the request
}

func newLink(t testing.TB) *Link {
	l := &Link{t: t, proxies: make(map[serverAddr]net.Listener), conns: make(map[*conn]bool)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// DialContext connects to a server through the link, for a client library that takes a dial
// function. The network may be "unix" too. If the server can't be reached, the dial still succeeds,
// and the connection is then reset.
func (l *Link) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	proxy, err := l.proxy(serverAddr{network, address})
	if err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, "tcp", proxy)
}

// Proxy returns the host and port of a proxy for the TCP server at address. Use it with a client
// library that takes only an address or a URL. It fails the test if it can't listen.
func (l *Link) Proxy(address string) string {
	l.t.Helper()
	proxy, err := l.proxy(serverAddr{"tcp", address})
	if err != nil {
		l.t.Fatalf("faultnet: no proxy for %s: %v", address, err)
	}
	return proxy
}

func (l *Link) proxy(to serverAddr) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return "", net.ErrClosed
	}
	if l.proxies[to] == nil {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", err
		}
		l.proxies[to] = listener
		l.wg.Go(func() {
			for {
				client, err := listener.Accept()
				if err != nil {
					return
				}
				l.wg.Go(func() { l.serve(client.(*net.TCPConn), to) })
			}
		})
	}
	return l.proxies[to].Addr().String(), nil
}

// close ends the proxies and their connections, and waits for their goroutines.
func (l *Link) close() {
	l.mu.Lock()
	l.cancel()
	for _, listener := range l.proxies {
		listener.Close()
	}
	l.resetAll()
	l.mu.Unlock()
	l.wg.Wait()
}

// resetAll breaks every connection. l.mu is held.
func (l *Link) resetAll() {
	for c := range l.conns {
		resetConn(c.client)
		c.server.Close()
	}
}

func (l *Link) loseReply(answers int) (lost func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	loss := &pendingFault{answersToPass: answers}
	l.replyLosses = append(l.replyLosses, loss)
	return func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.replyLosses = slices.DeleteFunc(l.replyLosses, func(t *pendingFault) bool { return t == loss })
		return loss.triggered
	}
}

func (l *Link) delay(answers int) (deliver func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &delayedRequest{pendingFault{answersToPass: answers}, make(chan struct{}), make(chan struct{})}
	l.delays = append(l.delays, s)
	return sync.OnceValue(func() bool {
		l.mu.Lock()
		l.delays = slices.DeleteFunc(l.delays, func(other *delayedRequest) bool { return other == s })
		hit := s.triggered
		l.mu.Unlock()
		close(s.send)
		if hit {
			<-s.arrived
		}
		return hit
	})
}

func (l *Link) cutOff(answers int) (cut func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &pendingFault{answersToPass: answers}
	l.cut = t
	return func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return t.triggered
	}
}

// isCut reports whether the client is cut off. l.mu is held.
func (l *Link) isCut() bool { return l.cut != nil && l.cut.triggered }

// endCutOff breaks the connections of a client that was cut off, so that it can close.
func (l *Link) endCutOff() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isCut() {
		l.resetAll()
	}
	l.cut = nil
}

func (l *Link) slow(by time.Duration) (restore func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slowBy = by
	return func() { l.slow(0) }
}

func (l *Link) disconnect() (reconnect func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.disconnected = true
	l.resetAll()
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.disconnected = false
	}
}

func (l *Link) hold() (deliver func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.activeHolds++
	return sync.OnceFunc(func() {
		var last chunk
		for next, ok := l.nextHeld(); ok; next, ok = l.nextHeld() {
			if last.data != nil && last.conn != next.conn {
				last.conn.awaitAnswer(heldAnswerTimeout) // its answer proves that last has arrived
			}
			next.send()
			last = next
		}
	})
}

// heldAnswerTimeout is the longest wait for a held request's reply before the next is delivered.
const heldAnswerTimeout = 50 * time.Millisecond

// nextHeld returns the next held-back chunk. If none is left, or another Hold or Pause is active,
// it ends this hold and returns false. While a hold lasts, new chunks queue behind the old ones.
func (l *Link) nextHeld() (chunk, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.activeHolds > 1 || len(l.heldChunks) == 0 {
		l.activeHolds--
		return chunk{}, false
	}
	next := l.heldChunks[0]
	l.heldChunks = l.heldChunks[1:]
	return next, true
}
