package client

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// These errors report that a server is not of the kind that its URL says.
var (
	errTLSRequired   = errors.New("the server speaks TLS: begin its URL with rediss")
	errNoTLS         = errors.New("the server does not speak TLS: begin its URL with redis in place of rediss")
	errNoCluster     = errors.New("the server is not part of a cluster: begin its URL with redis:// or rediss://")
	errNoSentinel    = errors.New("the server is not a sentinel: begin its URL with redis:// or rediss://, without the name of a primary")
	errSentinelLogin = errors.New("the sentinels refuse the login: check sentinel_username and sentinel_password in the URL")

	// ErrSentinel is the error for a URL that leads to a sentinel instead of a server.
	ErrSentinel = errors.New("the server is a sentinel: begin its URL with redis+sentinel://, and end it with the name of the primary")

	// ErrClusterNode reports that a server that was configured as a single server is really a node
	// of a cluster, and so has only some of the keys.
	ErrClusterNode = errors.New("the server is a node of a cluster: begin its URL with redis+cluster://, or use a goredis.ClusterClient")
)

// ExplainKind takes err, the error of a client's first call. If the server is not of the kind that
// its URL says, ExplainKind returns err with an explanation added. Otherwise it returns nil.
func (c *Client) ExplainKind(ctx context.Context, err error) error {
	kind := c.kindMismatch(ctx, err)
	if kind == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", kind, err)
}

func (c *Client) kindMismatch(ctx context.Context, err error) error {
	text := strings.ToLower(err.Error())
	switch c.Topology {
	case Cluster:
		if strings.Contains(text, "cluster support disabled") {
			return errNoCluster
		}
		o := c.cluster.Options()
		return transportMismatch(ctx, err, o.Addrs[0], o.DialTimeout, o.TLSConfig != nil)
	case Sentinels:
		if sentinelsRefuseLogin(text) && IsRefusal(err) {
			return errSentinelLogin
		}
		if strings.Contains(text, "unknown command") && strings.Contains(text, "sentinel") {
			return errNoSentinel
		}
	case Direct:
		if o := c.single.Options(); o.Network == "tcp" {
			return transportMismatch(ctx, err, o.Addr, o.DialTimeout, o.TLSConfig != nil)
		}
	}
	return nil
}

// sentinelsRefuseLogin reports whether text, a lower-cased error message, says that a sentinel has
// rejected the credentials. A sentinel sends the same replies as a primary, so the only sign is
// that go-redis also reports all sentinels as unreachable.
func sentinelsRefuseLogin(text string) bool {
	refused := strings.Contains(text, "noauth ") || strings.Contains(text, "wrongpass ")
	return refused && strings.Contains(text, "all sentinels")
}

// transportMismatch finds out whether a server that gave no reply speaks TLS while the client does
// not, or the other way round. The timeout parameter is the client's dial time-out, if it has one.
// The check gives up after timeout or the constant dialTimeout, whichever is longer.
func transportMismatch(ctx context.Context, err error, addr string, timeout time.Duration, secured bool) error {
	if IsReply(err) || errors.Is(err, errEmptySlotMap) || IsDial(err) || ctx.Err() != nil {
		return nil // the server answered as expected, or can't be reached
	}
	ctx, cancel := context.WithTimeout(ctx, max(timeout, dialTimeout))
	defer cancel()
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	if secured {
		// Even an error shows that the server reads commands without TLS.
		_, _ = io.WriteString(nc, "PING\r\n") // if this fails, so does the read
		if reply, err := bufio.NewReader(nc).ReadSlice('\n'); err == nil && (reply[0] == '+' || reply[0] == '-') {
			return errNoTLS
		}
		return nil
	}
	// Even a refusal shows that the server speaks TLS. Nothing is sent after the handshake, so the
	// server's certificate does not matter.
	if err := tls.Client(nc, &tls.Config{InsecureSkipVerify: true}).Handshake(); err == nil || isTLSAlert(err) {
		return errTLSRequired
	}
	return nil
}
