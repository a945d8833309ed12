// Package redislock has the API of github.com/bsm/redislock (0.10), so that a program moves to
// distmutex by changing its import.
//
// With [New] it stores what the original stores, so old and new processes share their locks. Waiters
// are woken by a release, except on a cluster, and Release works with a context that has ended. [On] and
// [Renewing] put the same calls on a session, with any store.
//
// doc/migrating.md lists what differs from the original.
package redislock

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// The errors have the texts of the original, since programs and alerts match them.
var (
	// ErrNotObtained says that another holds the lock, or that Refresh came after its end.
	ErrNotObtained = errors.New("redislock: not obtained")

	// ErrLockNotHeld says that Release came after the end of the lock.
	ErrLockNotHeld = errors.New("redislock: lock not held")
)

// RedisClient is a client of go-redis 9, or anything else that runs scripts. Waiters are woken if it is
// a Client, its AutoPipeliner or a Ring, or embeds one of those. They share one more connection for that.
type RedisClient interface {
	goredis.Scripter
}

// Options are those of one call. Nil means the zero value.
type Options struct {
	// RetryStrategy paces the tries. Nil means one try.
	RetryStrategy RetryStrategy

	// Metadata follows the token in the value of the key.
	Metadata string

	// Token replaces the random token. The call then takes over a lock whose value begins with it, so
	// no token may be the beginning of another, as "job-1" is of "job-10". That lock keeps its
	// TTL if it is longer than the call's; only Refresh shortens a lock.
	Token string
}

func (o *Options) withDefaults() Options {
	var all Options
	if o != nil {
		all = *o
		all.Metadata = strings.Clone(o.Metadata)
		all.Token = strings.Clone(o.Token)
	}
	if all.RetryStrategy == nil {
		all.RetryStrategy = NoRetry()
	}
	return all
}

// Client obtains locks. It is safe for concurrent use, and needs no closing.
type Client struct{ store store }

// store is the place where locks are kept: server.go or session.go.
type store interface {
	obtain(ctx context.Context, keys []string, token string, ttl time.Duration, o Options) (hold, error)
}

// hold is the result of one Obtain. Its methods make one try, and answer as those of Lock do.
type hold interface {
	ttl(ctx context.Context) (time.Duration, error)
	refresh(ctx context.Context, ttl time.Duration) error
	release(ctx context.Context) error
	context(ctx context.Context) (context.Context, context.CancelFunc)
	fencingToken(key string) backend.Token
}

// New keeps the locks on the server of client, without fencing tokens. It sends nothing.
func New(client RedisClient) *Client { return &Client{serverStore{client}} }

// On keeps the locks in a session, and so gives them its store, fencing tokens, order and telemetry. A
// lock still ends with its TTL, unless it is refreshed. It also ends when the session is closed. The store's
// term is the TTL of Obtain, if it allows that. Any longer time is made up of renewals, so it does not
// outlast an outage of a term.
//
// The store knows neither Token nor Metadata, so Options.Token fails with errors.ErrUnsupported.
func On(s *mutex.Session) *Client { return &Client{&sessionStore{expiring.Source{Session: s}}} }

// Renewing is [On] for locks that need no Refresh. They last until Release or the session's MaxHold.
// The TTL sets the store's term as with On, so a crashed holder blocks others for that long.
func Renewing(s *mutex.Session) *Client {
	return &Client{&sessionStore{expiring.Source{Session: s, Renew: true}}}
}

// Obtain is [Client.Obtain] of a new Client.
func Obtain(ctx context.Context, client RedisClient, key string, ttl time.Duration, o *Options) (*Lock, error) {
	return ObtainMulti(ctx, client, []string{key}, ttl, o)
}

// ObtainMulti is [Client.ObtainMulti] of a new Client.
func ObtainMulti(ctx context.Context, client RedisClient, keys []string, ttl time.Duration, o *Options) (*Lock, error) {
	return New(client).ObtainMulti(ctx, keys, ttl, o)
}

// Obtain locks key for ttl. If ctx has no deadline, ttl also limits the wait.
//
// It returns ErrNotObtained itself when the RetryStrategy gives up, and wraps it with the error of
// ctx if that ends first.
func (c *Client) Obtain(ctx context.Context, key string, ttl time.Duration, o *Options) (*Lock, error) {
	return c.ObtainMulti(ctx, []string{key}, ttl, o)
}

// ObtainMulti is Obtain for all of the keys, or none.
func (c *Client) ObtainMulti(ctx context.Context, keys []string, ttl time.Duration, o *Options) (*Lock, error) {
	if len(keys) == 0 {
		return nil, &backend.InvalidError{Field: "keys", Reason: "is empty"}
	}
	keys = cloneKeys(keys)
	options := o.withDefaults()
	token := options.Token
	if token == "" {
		token = randomToken()
	}
	ctx, cancel := withDefaultTimeout(ctx, ttl)
	defer cancel()
	h, err := c.store.obtain(ctx, keys, token, ttl, options)
	if err != nil {
		return nil, err
	}
	return &Lock{Client: c, hold: h, keys: keys, token: token, metadata: options.Metadata}, nil
}

// cloneKeys copies the slice and the bytes of each key, since the lock outlasts the caller's buffers.
func cloneKeys(keys []string) []string {
	own := make([]string, len(keys))
	for i, key := range keys {
		own[i] = strings.Clone(key)
	}
	return own
}

func randomToken() string {
	var random [16]byte
	rand.Read(random[:]) // never fails: it ends the process instead
	return base64.RawURLEncoding.EncodeToString(random[:])
}

func withDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, bounded := ctx.Deadline(); bounded {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}
