package client

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"strings"

	"github.com/distmutex/distmutex/internal/sockerr"
)

// ErrNoHello is the error for a proxy, such as twemproxy, that closes the connection at HELLO. No
// option of go-redis leaves HELLO out.
var ErrNoHello = errors.New("a proxy closes the connection at HELLO, the client's first command: " +
	"set the URL or Addr to the server itself, or to a proxy that answers HELLO")

// RefusesHello reports whether a call failed with err because the other side closes connections at
// HELLO, although it serves other commands. A restart, or a load balancer without a server, also
// closes connections. To rule those out, RefusesHello requires that a second connection is served
// both before and after the HELLO.
func (c *Client) RefusesHello(ctx context.Context, err error) bool {
	if !IsHangUp(err) || ctx.Err() != nil || c.credentialsAccepted.Load() || !c.Single() {
		return false
	}
	o := c.single.Options()
	// Use Await, since a Dialer may ignore ctx.
	refuses, _ := Await(ctx, c, func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, max(o.DialTimeout, dialTimeout))
		defer cancel()
		var conns [2]net.Conn
		for i := range conns {
			nc, err := o.Dialer(ctx, o.Network, o.Addr)
			if err != nil {
				return false, err
			}
			context.AfterFunc(ctx, func() { _ = nc.Close() })
			if !respondsToReadCommand(nc) {
				return false, nil
			}
			c.helloProbeAnswered.Store(true)
			conns[i] = nc
		}
		// Send HELLO on the newer connection. If that connection is closed while the older one
		// still works, the cause was HELLO, since a restart would have closed both.
		older, newer := conns[0], conns[1]
		_, err := exchange(newer, "*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n")
		return IsHangUp(err) && respondsToReadCommand(older), nil
	})
	return refuses
}

// respondsToReadCommand reports whether a read command is answered, or refused for lack of a
// password. It does not send PING, since a proxy may answer PING without a server.
func respondsToReadCommand(nc net.Conn) bool {
	reply, _ := exchange(nc, "*2\r\n$4\r\nPTTL\r\n$9\r\ndistmutex\r\n")
	return strings.HasPrefix(reply, ":") || strings.HasPrefix(reply, "-NOAUTH")
}

// exchange sends a command, and returns the first line of its reply.
func exchange(nc net.Conn, command string) (string, error) {
	if _, err := io.WriteString(nc, command); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(nc).ReadSlice('\n')
	return string(line), err
}

// IsHangUp reports whether err says that the other side has closed the connection.
func IsHangUp(err error) bool { return errors.Is(err, io.EOF) || sockerr.IsHangUp(err) }
