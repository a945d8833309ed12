//go:build unix

package command

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// wire makes the connections of one client, counts them, and can break them.
type wire struct {
	bytes   atomic.Int64 // sent and received
	dropped atomic.Int64 // writes to connections that are silent
	refused atomic.Int64 // attempts to connect while the wire is down

	mu         sync.Mutex
	open       map[*wireConn]struct{}
	made, most int // connections in all, and at one time
	down       bool

	streams, mostStreams int // lasting requests now and at one time, if the store's column counts them here
}

func (w *wire) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.down {
		conn.Close()
		w.refused.Add(1)
		return nil, &net.OpError{Op: "dial", Net: network, Addr: conn.RemoteAddr(), Err: syscall.ECONNREFUSED}
	}
	if w.open == nil {
		w.open = make(map[*wireConn]struct{})
	}
	c := &wireConn{Conn: conn, wire: w}
	w.open[c] = struct{}{}
	w.made, w.most = w.made+1, max(w.most, len(w.open))
	return c, nil
}

// connections returns how many connections were made in all, and the most that were open at one time.
func (w *wire) connections() (made, most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.made, w.most
}

// beginStream counts a lasting request until end is called.
func (w *wire) beginStream() (end func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streams++
	w.mostStreams = max(w.mostStreams, w.streams)
	return sync.OnceFunc(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.streams--
	})
}

// streamsAtOnce returns the most lasting requests that were open at one time.
func (w *wire) streamsAtOnce() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mostStreams
}

// silence makes the open connections lose all that is sent on them, as after a NAT gateway has
// forgotten them. New ones work.
func (w *wire) silence() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.open {
		c.silent.Store(true)
	}
}

// cut makes the server's side end the open connections, and refuses new ones until heal is called.
func (w *wire) cut() (heal func()) {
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

type wireConn struct {
	net.Conn
	wire   *wire
	silent atomic.Bool
}

func (c *wireConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.silent.Load() {
			c.wire.bytes.Add(int64(n))
			return n, err
		}
	}
}

func (c *wireConn) Write(p []byte) (int, error) {
	if c.silent.Load() {
		c.wire.dropped.Add(1)
		return len(p), nil
	}
	c.wire.bytes.Add(int64(len(p)))
	return c.Conn.Write(p)
}

func (c *wireConn) Close() error {
	c.silent.Store(false) // from now on a write fails
	c.wire.mu.Lock()
	delete(c.wire.open, c)
	c.wire.mu.Unlock()
	return c.Conn.Close()
}
