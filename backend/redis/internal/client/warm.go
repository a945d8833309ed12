package client

import "context"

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
