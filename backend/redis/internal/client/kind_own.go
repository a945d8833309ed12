package client

// This file explains the errors that occur when a program passes New a go-redis client whose
// settings don't match its server. Open detects the same mistakes in a URL. New sends no request,
// so here the mistakes appear only at the first calls.

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

var (
	errTLSMayBeRequired    = errors.New("the server hangs up (if it speaks TLS, set the client's TLSConfig; if not, check the password, maxclients, protected mode, and that any proxy answers HELLO)")
	errTLSMayBeUnsupported = errors.New("the server does not answer (if it has no TLS, leave the client's TLSConfig nil)")
	errRemoveTLSConfig     = errors.New("the server does not speak TLS: leave the client's TLSConfig nil")
	errSetCertificate      = errors.New("the server wants a client certificate: set one in the client's TLSConfig")
	errSetPassword         = errors.New("the server wants a password: set the client's Password")
	errSetSentinelLogin    = errors.New("the sentinels refuse the login: check the client's SentinelUsername and SentinelPassword")
	errUseFailover         = errors.New("the server is a sentinel: make the client with goredis.NewFailoverClient")
	errNotForCluster       = errors.New("the server is not part of a cluster: make the client with goredis.NewClient")
	errNotForFailover      = errors.New("the server is not a sentinel: make the client with goredis.NewClient")
	errMasterName          = errors.New("the sentinels know no primary of the client's MasterName")
)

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

// adviceFromErrorText returns advice on the client's settings if the text of err shows a known
// misconfiguration, and otherwise nil. go-redis has no types for those errors.
func (c *Client) adviceFromErrorText(err error) error {
	text := strings.ToLower(err.Error())
	switch {
	case sentinelsRefuseLogin(text):
		return errSetSentinelLogin
	case strings.Contains(text, "noauth "), strings.Contains(text, "protocol error: unauthenticated"):
		return errSetPassword
	case strings.Contains(text, "tls: certificate required"):
		return errSetCertificate
	case c.Below == Cluster && strings.Contains(text, "cluster support disabled"):
		return errNotForCluster
	case c.Below == Sentinels && strings.Contains(text, "unknown command 'sentinel'"):
		return errNotForFailover
	case redisclient.IsUnknownPrimary(err):
		return errMasterName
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
		return errUseFailover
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
		return errTLSMayBeRequired
	case config != nil && plainReply:
		return errRemoveTLSConfig
	case config != nil && handshakeTimedOut:
		return errTLSMayBeUnsupported
	}
	return nil
}
