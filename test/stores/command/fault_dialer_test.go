//go:build unix

package command

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// faultDialer makes the connections of one client, counts them, and can break them.
type faultDialer struct {
	bytes         atomic.Int64 // bytes sent and received
	droppedWrites atomic.Int64 // writes to connections that are silent
	refusedDials  atomic.Int64 // attempts to connect while down is set

	mu                    sync.Mutex
	open                  map[*faultConn]struct{}
	totalConns, peakConns int
	down                  bool

	// streams and peakStreams are the current and the highest number of long-running requests, for
	// stores that call beginStream.
	streams, peakStreams int
}

func (w *faultDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.down {
		conn.Close()
		w.refusedDials.Add(1)
		return nil, &net.OpError{Op: "dial", Net: network, Addr: conn.RemoteAddr(), Err: syscall.ECONNREFUSED}
	}
	if w.open == nil {
		w.open = make(map[*faultConn]struct{})
	}
	c := &faultConn{Conn: conn, dialer: w}
	w.open[c] = struct{}{}
	w.totalConns, w.peakConns = w.totalConns+1, max(w.peakConns, len(w.open))
	return c, nil
}

// connectionCounts returns how many connections were made in all, and the most that were open at
// one time.
func (w *faultDialer) connectionCounts() (made, most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.totalConns, w.peakConns
}

// beginStream counts a long-running request as open until end is called.
func (w *faultDialer) beginStream() (end func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streams++
	w.peakStreams = max(w.peakStreams, w.streams)
	return sync.OnceFunc(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.streams--
	})
}

// peakStreamCount returns the highest number of long-running requests that were open at once.
func (w *faultDialer) peakStreamCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.peakStreams
}

// silence makes the open connections drop all data that is sent on them, as if a NAT gateway had
// forgotten them. Connections that are opened later still work.
func (w *faultDialer) silence() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.open {
		c.silent.Store(true)
	}
}

// cut ends the open connections as if the server had closed them, and refuses new connections until
// heal is called.
func (w *faultDialer) cut() (heal func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = true
	for c := range w.open {
		_ = c.Conn.(*net.TCPConn).CloseRead()
		_ = c.Conn.(*net.TCPConn).CloseWrite()
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.down = false
	}
}

type faultConn struct {
	net.Conn
	dialer *faultDialer
	silent atomic.Bool
}

func (c *faultConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.silent.Load() {
			c.dialer.bytes.Add(int64(n))
			return n, err
		}
	}
}

func (c *faultConn) Write(p []byte) (int, error) {
	if c.silent.Load() {
		c.dialer.droppedWrites.Add(1)
		return len(p), nil
	}
	c.dialer.bytes.Add(int64(len(p)))
	return c.Conn.Write(p)
}

func (c *faultConn) Close() error {
	c.silent.Store(false) // writes after Close must fail, not be dropped silently
	c.dialer.mu.Lock()
	delete(c.dialer.open, c)
	c.dialer.mu.Unlock()
	return c.Conn.Close()
}
