package client

// This file explains the errors of a client that does not fit its server. Open looks for such
// mistakes with ExplainKind. New sends no request, so with a program's own client they appear only
// at the first calls, which use Misfit.

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

var (
	// ErrSentinel is the error for a URL that leads to a sentinel instead of a server.
	ErrSentinel = errors.New("the server is a sentinel: begin its URL with redis+sentinel://, and end it with the name of the primary")

	// ErrClusterNode reports that a server that was configured as a single server is really a node
	// of a cluster, and so has only some of the keys.
	ErrClusterNode = errors.New("the server is a node of a cluster: begin its URL with redis+cluster://, or use a goredis.ClusterClient")
)

// ExplainKind takes err, the error of a client's first call. If the server is not of the kind that
// its URL says, ExplainKind returns err with an explanation added. Otherwise it returns nil.
func (c *Client) ExplainKind(ctx context.Context, err error) error {
	advice := c.wrongTopology(err)
	switch {
	case advice != nil:
	case c.Topology == Cluster:
		o := c.cluster.Options()
		advice = transportMismatch(ctx, err, o.Addrs[0], o.DialTimeout, o.TLSConfig != nil)
	case c.Topology == Direct && c.single.Options().Network == "tcp":
		o := c.single.Options()
		advice = transportMismatch(ctx, err, o.Addr, o.DialTimeout, o.TLSConfig != nil)
	}
	if advice == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", advice, err)
}

// Misfit takes the error of a call. If the error shows or suggests that the program's go-redis
// client does not fit its server, Misfit returns advice on what to change. Otherwise it returns
// nil. If the server has replied, Misfit may send it a request through that client, until ctx ends.
func (c *Client) Misfit(ctx context.Context, err error) error {
	if c.owned || ctx.Err() != nil || c.CredentialsLapsed(err) || c.LacksPrimary(err) {
		return nil
	}
	if misfit := c.adviceFromErrorText(err); misfit != nil {
		return misfit
	}
	if !goredis.HasErrorPrefix(err, "unknown command") {
		return c.transportHint(err)
	}
	// Use Await, since the client may ignore ctx.
	misfit, _ := Await(ctx, c, func(ctx context.Context) (error, error) { return c.detectSentinelMismatch(ctx), nil })
	return misfit
}

// unknownSentinelPattern matches the reply of a data server to SENTINEL. Versions differ in their
// quotation marks.
var unknownSentinelPattern = regexp.MustCompile("unknown command .sentinel")

// wrongTopology returns advice if the text of err shows that the client can't use its addresses as
// sentinels or as a cluster, and otherwise nil. go-redis has no types for those errors.
func (c *Client) wrongTopology(err error) error {
	advice := func(problem, forURL, forClient string) error {
		if c.owned {
			return errors.New(problem + ": " + forURL)
		}
		return errors.New(problem + ": " + forClient)
	}
	text := strings.ToLower(err.Error())
	refusesLogin := strings.Contains(text, "noauth ") || strings.Contains(text, "wrongpass ")
	switch {
	// A sentinel sends the same replies as a primary, so the only sign is that go-redis also reports
	// all sentinels as unreachable. Advice makes Open fail, so there the refusal has to be final.
	case refusesLogin && strings.Contains(text, "all sentinels") && (!c.owned || IsRefusal(err)):
		return advice("the sentinels refuse the login",
			"check sentinel_username and sentinel_password in the URL", "check the client's SentinelUsername and SentinelPassword")
	case c.Below == Cluster && strings.Contains(text, "cluster support disabled"):
		return advice("the server is not part of a cluster",
			"begin its URL with redis:// or rediss://", "make the client with goredis.NewClient")
	case c.Below == Sentinels && unknownSentinelPattern.MatchString(text):
		return advice("the server is not a sentinel",
			"begin its URL with redis:// or rediss://, without the name of a primary", "make the client with goredis.NewClient")
	}
	return nil
}

// adviceFromErrorText returns advice on the settings of a program's client if the text of err shows
// a known misconfiguration, and otherwise nil.
func (c *Client) adviceFromErrorText(err error) error {
	if advice := c.wrongTopology(err); advice != nil {
		return advice
	}
	switch text := strings.ToLower(err.Error()); {
	case strings.Contains(text, "noauth "), strings.Contains(text, "protocol error: unauthenticated"):
		return errors.New("the server wants a password: set the client's Password")
	case strings.Contains(text, "tls: certificate required"):
		return errors.New("the server wants a client certificate: set one in the client's TLSConfig")
	case redisclient.IsUnknownPrimary(err):
		return errors.New("the sentinels know no primary of the client's MasterName")
	case c.Single() && goredis.HasErrorPrefix(err, "MOVED"):
		return ErrClusterNode
	}
	return nil
}

// detectSentinelMismatch returns advice if the server is a sentinel and the client expects a data
// server, or the other way round. Either mistake causes "unknown command" errors.
func (c *Client) detectSentinelMismatch(ctx context.Context) error {
	if c.Below != Direct && c.Below != Sentinels {
		return nil
	}
	info, err := c.Redis.Info(ctx, "server").Result()
	switch {
	case err != nil:
		return c.adviceFromErrorText(err)
	case strings.Contains(info, "_mode:sentinel"): // redis_mode, or Valkey's server_mode
		return errors.New("the server is a sentinel: make the client with goredis.NewFailoverClient")
	}
	return nil
}

// transportHint returns advice on TLSConfig if the client has never had a reply and err looks like
// a TLS mismatch. The advice is tentative, since a server that is down can cause the same errors.
// Telling them apart would take a connection that bypasses the program's Dialer.
func (c *Client) transportHint(err error) error {
	var config *tls.Config
	switch {
	case c.credentialsAccepted.Load():
		return nil
	case c.Topology == Direct && c.single.Options().Network == "tcp":
		config = c.single.Options().TLSConfig
	case c.Topology == Cluster:
		config = c.cluster.Options().TLSConfig
	default:
		return nil
	}
	_, plainReply := errors.AsType[tls.RecordHeaderError](err)
	handshakeTimedOut := errors.Is(err, context.DeadlineExceeded) && !IsDial(err)
	switch {
	case config == nil && IsHangUp(err):
		return errors.New("the server hangs up (if it speaks TLS, set the client's TLSConfig; if not, check the password, maxclients, protected mode, and that any proxy answers HELLO)")
	case config != nil && plainReply:
		return errors.New("the server does not speak TLS: leave the client's TLSConfig nil")
	case config != nil && handshakeTimedOut:
		return errors.New("the server does not answer (if it has no TLS, leave the client's TLSConfig nil)")
	}
	return nil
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
			return errors.New("the server does not speak TLS: begin its URL with redis in place of rediss")
		}
		return nil
	}
	// Even a refusal shows that the server speaks TLS. Nothing is sent after the handshake, so the
	// server's certificate does not matter.
	if err := tls.Client(nc, &tls.Config{InsecureSkipVerify: true}).Handshake(); err == nil || isTLSAlert(err) {
		return errors.New("the server speaks TLS: begin its URL with rediss")
	}
	return nil
}
