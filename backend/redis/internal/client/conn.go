package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// checkedConn is the connection type of the clients that FromURL makes. Before go-redis reuses a
// connection, it checks whether the server has closed it. That check has two flaws. It is a system
// call, which takes a sixteenth of the time of a short call. And it skips TLS connections, so the
// first call on a connection that was closed while idle would fail.
//
// So checkedConn skips the check if the connection was used a moment ago, and always checks an idle
// connection, even with TLS. It also skips the check if nothing was read yet, since with TLS the
// unread data is then part of the handshake.
type checkedConn struct {
	net.Conn
	lastRead          time.Time // zero if nothing was read yet
	rejection         error     // why the server has turned the connection away, if it has
	certificateWanted bool      // the server asked for a certificate, and the client has none
}

// skipCheckWindow is how long after its last read a connection is reused without a check. It is
// just long enough for back-to-back calls. Servers and proxies may close a connection at any time,
// so a longer window would let calls fail on closed connections.
const skipCheckWindow = time.Millisecond

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Dialer returns a function that connects as go-redis does by default. A time-out that is not
// positive means none. With TLS, a certificate for any of hosts is accepted, as well as a
// certificate for the address.
func Dialer(timeout time.Duration, c *tls.Config, hosts ...string) dialFunc {
	timeout = max(timeout, 0)
	dial := goredis.NewDialer(&goredis.Options{DialTimeout: timeout})
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		raw, err := dial(ctx, network, addr)
		switch {
		case err != nil:
			return nil, err
		case c == nil:
			return &checkedConn{Conn: raw}, nil
		}
		secured, err := handshakeTLS(ctx, raw, addr, c, hosts)
		if err != nil {
			raw.Close()
			return nil, err
		}
		return secured, nil
	}
}

var errProtectedMode = errors.New("the server is in protected mode: give it a password, so that other machines may connect")

// maxClientsError matches a refused connection, so that a session does not take it for a time-out.
type maxClientsError struct{}

func (maxClientsError) Error() string        { return "the server has reached maxclients" }
func (maxClientsError) Is(target error) bool { return target == syscall.ECONNREFUSED }

// rejectionIn takes the first bytes that a server has sent. If they say that the server turns the
// connection away, it returns the reason.
func rejectionIn(first []byte) error {
	switch {
	case bytes.HasPrefix(first, []byte("-ERR max number of clients")):
		return maxClientsError{}
	case bytes.HasPrefix(first, []byte("-DENIED ")) && bytes.Contains(first, []byte("protected mode")):
		return errProtectedMode
	}
	return nil
}

func (c *checkedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		err = c.explain(err)
	}
	if c.lastRead.IsZero() && c.rejection == nil {
		c.rejection = rejectionIn(p[:n])
	}
	if c.rejection != nil {
		// go-redis would take the reply for a refusal of HELLO, go on, and report only that the
		// server has hung up. It may ignore the error of one read, and unwraps the error once.
		return 0, fmt.Errorf("%w", &net.OpError{Op: "dial", Net: c.RemoteAddr().Network(), Addr: c.RemoteAddr(), Err: c.rejection})
	}
	if n > 0 {
		c.lastRead = time.Now()
	}
	return n, err
}

// Write writes to the connection. If the server refused the connection after the handshake, and
// closed it before anything was written, Write returns the server's reason as its error.
func (c *checkedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil && c.certificateWanted && c.lastRead.IsZero() {
		_ = c.SetReadDeadline(time.Now().Add(time.Second))
		if _, reason := c.Conn.Read(make([]byte, 1)); isTLSAlert(reason) {
			err = c.explain(reason)
		}
	}
	return n, err
}

// SyscallConn returns the raw connection on which go-redis checks whether the server has closed the
// connection. To skip that check, it returns a stand-in that always passes.
func (c *checkedConn) SyscallConn() (syscall.RawConn, error) {
	if time.Since(c.lastRead) < skipCheckWindow {
		return healthyRawConn{}, nil
	}
	if raw, ok := c.Conn.(syscall.Conn); ok {
		return raw.SyscallConn()
	}
	if t, ok := c.Conn.(*tls.Conn); ok && !c.lastRead.IsZero() && hasUnread(t.NetConn()) {
		return nil, errServerClosingConn
	}
	return healthyRawConn{}, nil
}

var errServerClosingConn = errors.New("unexpected data from the server, which is closing the connection")

// healthyRawConn is a raw connection that passes the check of go-redis, since it has nothing to
// read.
type healthyRawConn struct{ syscall.RawConn }

func (healthyRawConn) Read(func(fd uintptr) bool) error { return nil }
