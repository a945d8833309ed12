package client

// This file explains the errors of a program's own go-redis client that does not fit its server. Open finds the same
// mistakes in a URL. New sends nothing, so here they show at the first calls.

import (
	"context"
	"errors"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

var (
	errSetTLS         = errors.New("the server speaks TLS: set the client's TLSConfig")
	errUnsetTLS       = errors.New("the server does not speak TLS: leave the client's TLSConfig nil")
	errSetCertificate = errors.New("the server wants a client certificate: set one in the client's TLSConfig")
	errSetPassword    = errors.New("the server wants a password: set the client's Password")
	errUseFailover    = errors.New("the server is a sentinel: make the client with goredis.NewFailoverClient")
	errNotForCluster  = errors.New("the server is not part of a cluster: make the client with goredis.NewClient")
	errNotForFailover = errors.New("the server is not a sentinel: make the client with goredis.NewClient")
	errMasterName     = errors.New("the sentinels know no primary of the client's MasterName")
)

// Misfit returns what the program has to change in its go-redis client, if a call has failed with err because that
// client does not fit its server. Otherwise it returns nil. It may ask the server, until ctx ends.
func (c *Client) Misfit(ctx context.Context, err error) error {
	if c.owned || ctx.Err() != nil {
		return nil
	}
	if misfit := c.misfitByText(err); misfit != nil {
		return misfit
	}
	var ask func(context.Context) error
	switch {
	case goredis.HasErrorPrefix(err, "unknown command"):
		ask = c.askKind
	case !IsReply(err) && !c.accepted.Load():
		ask = func(ctx context.Context) error { return c.askTransport(ctx, err) }
	default:
		return nil
	}
	// Use Await, since the client and its Dialer may ignore ctx.
	misfit, _ := Await(ctx, c, func(ctx context.Context) (error, error) { return ask(ctx), nil })
	return misfit
}

// misfitByText is Misfit for the errors that show their reason. go-redis has no types for them.
func (c *Client) misfitByText(err error) error {
	text := strings.ToLower(err.Error())
	switch {
	case strings.Contains(text, "noauth "), strings.Contains(text, "protocol error: unauthenticated"):
		return errSetPassword
	case strings.Contains(text, "tls: certificate required"):
		return errSetCertificate
	case c.Below == Cluster && strings.Contains(text, "cluster support disabled"):
		return errNotForCluster
	case c.Below == Sentinels && strings.Contains(text, "unknown command 'sentinel'"):
		return errNotForFailover
	case c.Below == Sentinels && errors.Is(err, goredis.Nil):
		return errMasterName
	case c.Single() && goredis.HasErrorPrefix(err, "MOVED"):
		return ErrClusterNode
	}
	return nil
}

// askKind finds out whether a server lacks a command because it is a sentinel, or is expected to be one.
func (c *Client) askKind(ctx context.Context) error {
	if c.Below != Direct && c.Below != Sentinels {
		return nil
	}
	info, err := c.Redis.Info(ctx, "server").Result()
	switch {
	case err != nil:
		return c.misfitByText(err)
	case strings.Contains(info, "_mode:sentinel"): // redis_mode, or Valkey's server_mode
		return errUseFailover
	}
	return nil
}

// askTransport finds out whether a call got no reply because only one side speaks TLS.
func (c *Client) askTransport(ctx context.Context, err error) error {
	var o goredis.Options
	switch {
	case c.Topology == Direct && c.one.Options().Network == "tcp":
		one := c.one.Options()
		o = goredis.Options{Addr: one.Addr, Dialer: one.Dialer, DialTimeout: one.DialTimeout, TLSConfig: one.TLSConfig}
	case c.Topology == Cluster && len(c.cluster.Options().Addrs) > 0:
		all := c.cluster.Options()
		o = goredis.Options{Addr: all.Addrs[0], Dialer: all.Dialer, DialTimeout: all.DialTimeout, TLSConfig: all.TLSConfig}
	default:
		return nil
	}
	secured := o.TLSConfig != nil
	dial := o.Dialer
	if secured || dial == nil { // the Dialer of a secured client would begin a handshake
		dial = dialDirectly
	}
	// A server with TLS hangs up on plain text each time. Try a handshake only then, since a server without TLS
	// would leave it unanswered until the time-out.
	if !secured && (!isHangUp(err) || c.probeServed.Load() || !hangsUp(ctx, dial, o.Addr, o.DialTimeout)) {
		return nil
	}
	switch otherTransport(ctx, err, dial, o.Addr, o.DialTimeout, secured) {
	case errTLS:
		return errSetTLS
	case errNoTLS:
		return errUnsetTLS
	}
	return nil
}

// hangsUp reports whether the server closes a new connection at its first command.
func hangsUp(ctx context.Context, dial dialFunc, addr string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, max(timeout, dialTimeout))
	defer cancel()
	nc, err := dial(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	context.AfterFunc(ctx, func() { _ = nc.Close() })
	_, err = exchange(nc, "*1\r\n$4\r\nPING\r\n")
	return isHangUp(err)
}
