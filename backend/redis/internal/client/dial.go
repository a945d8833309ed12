package client

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const (
	dialInterval       = time.Second           // the time between two dials of a dead server
	holderDialInterval = 50 * time.Millisecond // the interval if a holder needs the server
)

// dialPacer is a hook that limits how often a dead server is dialed. It replaces the limit of
// go-redis's pool. Like the pool, it dials only once a second after PoolSize failures in a row.
// Unlike the pool, it dials sooner for a lock's holder. Otherwise the holder would lose its lock if
// the server came back in the last second of the term.
type dialPacer struct {
	unpacedFailures int // how many dials may fail in a row before the pacing begins

	mu                sync.Mutex
	failures          int // dials that have failed in a row
	lastErr           error
	lastDial          time.Time
	dialSoonRequested bool // DialSoon was called since the last dial
}

// DialSoon lets the next dial of a dead server happen sooner than the usual once a second. Call it
// before a request that a lock's holder makes.
func (c *Client) DialSoon() {
	c.dials.mu.Lock()
	defer c.dials.mu.Unlock()
	c.dials.dialSoonRequested = true
}

// DialHook implements goredis.Hook. It hides a failed dial from go-redis's pool, by returning a
// connection that fails at its first use. The pool would otherwise count the failures and apply its
// own limit on dials, which can't be turned off.
func (d *dialPacer) DialHook(dial goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if err := d.beginDial(); err != nil {
			return newFailedConn(err), nil
		}
		conn, err := dial(ctx, network, addr)
		d.endDial(err)
		if err != nil {
			return newFailedConn(err), nil
		}
		return conn, nil
	}
}

// ProcessHook implements goredis.Hook, and changes nothing.
func (*dialPacer) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

// ProcessPipelineHook implements goredis.Hook, and changes nothing.
func (*dialPacer) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

// beginDial returns the error of the last dial if it is too early for another.
func (d *dialPacer) beginDial() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	interval := dialInterval
	if d.dialSoonRequested {
		interval = holderDialInterval
	}
	if d.failures >= d.unpacedFailures && time.Since(d.lastDial) < interval {
		return d.lastErr
	}
	d.lastDial = time.Now()
	d.dialSoonRequested = false
	return nil
}

func (d *dialPacer) endDial(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastErr = err
	if err == nil {
		d.failures = 0
	} else {
		d.failures++
	}
}

// failedConn stands for a connection that could not be made. go-redis gets the dial's error when it
// writes its greeting, so no request is ever written to a failedConn.
type failedConn struct {
	net.Conn // an unconnected pipe, which only supplies the remaining methods
	err      error
}

func newFailedConn(dialErr error) net.Conn {
	unconnected, _ := net.Pipe()
	// Wrap dialErr in an extra layer, because go-redis unwraps this error once.
	return &failedConn{unconnected, fmt.Errorf("%w", dialErr)}
}

func (c *failedConn) Read([]byte) (int, error)  { return 0, c.err }
func (c *failedConn) Write([]byte) (int, error) { return 0, c.err }

// SyscallConn always fails. A failedConn ends up in the pool if the caller stopped waiting for the
// dial, and this error makes the pool discard it.
func (c *failedConn) SyscallConn() (syscall.RawConn, error) { return nil, c.err }

// WarmPool calls check, which makes the first request of a client from FromURL, and returns its
// error. If the client has one address, WarmPool meanwhile opens a second connection, and waits for
// that until ctx ends. Otherwise the first renewal that overlaps another call would have to
// connect, which takes several round trips.
//
// A failure of the second connection is ignored, since the client can work with one.
func (c *Client) WarmPool(ctx context.Context, check func(context.Context) error) error {
	if !c.Single() {
		return check(ctx)
	}
	checked := make(chan struct{})
	warmed := make(chan struct{})
	var warmErr error
	c.GoUntilClosed(ctx, func(ctx context.Context) {
		defer close(warmed)
		reserved := c.single.Conn()
		defer reserved.Close() // returns the connection to the pool
		// Any command would do, but every user of Open has the right to INFO.
		warmErr = reserved.Info(ctx, "server").Err()
		<-checked
		// If check was quick, the reserved connection is the one that check has opened.
		if warmErr == nil && c.OpenConns() == 1 {
			_ = c.single.Info(ctx, "server").Err()
		}
	})
	err := check(ctx)
	close(checked)
	connected := WaitFor(ctx, warmed) == nil && warmErr == nil
	if connected && IsTemporary(err) {
		// The server may have had room for only the reserved connection, which is free now.
		return check(ctx)
	}
	return err
}
