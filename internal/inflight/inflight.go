// Package inflight counts the work that a Close has to wait for.
package inflight

import (
	"context"
	"sync"
	"sync/atomic"
)

// Counter is a sync.WaitGroup that can refuse new work, and whose Wait takes a context. The zero
// value is open and idle.
type Counter struct {
	mu     sync.Mutex
	closed atomic.Bool // set under mu
	n      int
	idle   chan struct{} // made by Wait, and closed when n is zero
}

// Begin registers one unit of work, which lasts until End is called. After Close it registers
// nothing and returns false.
func (c *Counter) Begin() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed.Load() {
		c.n++
	}
	return !c.closed.Load()
}

// Go runs f in a goroutine, as one unit of work. After Close it runs nothing and returns false.
func (c *Counter) Go(f func()) bool {
	if !c.Begin() {
		return false
	}
	go func() {
		defer c.End()
		f()
	}()
	return true
}

// Join is like Begin, but also succeeds after Close while other work is running. It is for work
// that cleans up after the running work.
func (c *Counter) Join() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ok := !c.closed.Load() || c.n > 0
	if ok {
		c.n++
	}
	return ok
}

// End ends work that Begin or Join has counted.
func (c *Counter) End() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n--; c.n == 0 && c.idle != nil {
		close(c.idle)
		c.idle = nil
	}
}

// Close makes Begin fail from now on.
func (c *Counter) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed.Store(true)
}

// Closed reports whether Close was called.
func (c *Counter) Closed() bool { return c.closed.Load() }

// Wait waits until no work is running or ctx ends, and returns how much is still running.
func (c *Counter) Wait(ctx context.Context) (running int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.n > 0 && ctx.Err() == nil {
		if c.idle == nil {
			c.idle = make(chan struct{})
		}
		idle := c.idle
		c.mu.Unlock()
		select {
		case <-idle:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	return c.n
}
