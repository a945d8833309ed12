package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/go-redsync/redsync/v4"
	rsredis "github.com/go-redsync/redsync/v4/redis"
	rsgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/batch"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// locker is one implementation of a lock.
type locker interface {
	lock(ctx context.Context, key string) (hold, error)
	close(ctx context.Context) error
}

// hold is a lock that was granted.
type hold interface {
	token() int64
	validUntil() time.Time
	lost() <-chan struct{} // nil if the implementation does not report losses
	isValid() bool
	unlock(ctx context.Context) error
}

// These are the lock implementations that a run can test, and the values of config.Make.
const (
	implOurs       = "ours"
	implQuarantine = "quarantine" // distmutex with Options.Quarantine
	implReplicas   = "replicas"   // distmutex with Options.Replicas of 1
	implUnguarded  = "unguarded"  // distmutex with Options.Unguarded
	implLateStart  = "eager"      // distmutex with the bug that lateStartBackend plants
	implRedlock    = "redlock"
	implRedsync    = "redsync"
)

// isOurs reports whether an implementation is distmutex, with or without a deliberate bug.
func isOurs(make string) bool {
	return isUnmodifiedDistmutex(make) || make == implUnguarded || make == implLateStart
}

// isUnmodifiedDistmutex reports whether an implementation is distmutex without a deliberate bug.
func isUnmodifiedDistmutex(make string) bool {
	return make == implOurs || make == implQuarantine || make == implReplicas
}

// newLocker returns the lock implementation that c.Make names, connected to the servers. It sets
// only TTLs and timeouts, and leaves the other options at their defaults.
func newLocker(c clientConfig) (locker, error) {
	switch c.Make {
	case implOurs, implQuarantine, implReplicas, implUnguarded, implLateStart:
		return newOurLocker(c)
	case implRedlock:
		nodes := clientsOf(c, func(o *goredis.UniversalOptions) {
			o.DialTimeout, o.ReadTimeout, o.WriteTimeout, o.MaxRetries = c.TTL/20, c.TTL/20, c.TTL/20, -1
		})
		return &redlockLocker{nodes, c.TTL}, nil
	case implRedsync:
		var pools []rsredis.Pool
		for _, n := range clientsOf(c, nil) {
			pools = append(pools, rsgoredis.NewPool(n))
		}
		return &redsyncLocker{redsync.New(pools...), c.TTL}, nil
	}
	return nil, fmt.Errorf("no make of lock is called %q", c.Make)
}

// clientsOf returns a client for each independent server, or one for sentinels or a cluster.
func clientsOf(c clientConfig, set func(*goredis.UniversalOptions)) []goredis.UniversalClient {
	o := &goredis.UniversalOptions{Addrs: slices.Clone(c.Nodes)}
	if set != nil {
		set(o)
	}
	switch c.Topology {
	case sentinels:
		o.MasterName = redistest.Watched
		return []goredis.UniversalClient{goredis.NewFailoverClient(o.Failover())}
	case cluster:
		return []goredis.UniversalClient{goredis.NewClusterClient(o.Cluster())}
	}
	var all []goredis.UniversalClient
	for _, addr := range c.Nodes {
		o.Addrs = []string{addr}
		all = append(all, goredis.NewClient(o.Simple()))
	}
	return all
}

// urlsOf is like clientsOf, but returns URLs for redis.Open.
func urlsOf(c clientConfig, query string) (urls []string) {
	switch c.Topology {
	case sentinels:
		return []string{"redis+sentinel://" + strings.Join(c.Nodes, ",") + "/" + redistest.Watched + query}
	case cluster:
		return []string{"redis+cluster://" + strings.Join(c.Nodes, ",") + query}
	}
	for _, addr := range c.Nodes {
		urls = append(urls, "redis://"+addr+query)
	}
	return urls
}

// closableBackend is a distmutex backend on one server or several.
type closableBackend interface {
	backend.Backend
	Close(ctx context.Context) error
}

type ourLocker struct {
	nodes   []goredis.UniversalClient
	b       closableBackend
	session *mutex.Session
}

func serverOptions(ttl time.Duration) *redis.Options {
	return &redis.Options{MaxTTL: ttl, Logger: slog.New(slog.DiscardHandler), Quorum: quorum.Options{NodeTimeout: ttl / 2}}
}

// newOurLocker returns a distmutex locker whose settings vary with the seed: half of the processes
// use package retry, half use RESP2, and half set Linger. With several servers, client 5 bypasses
// the queue.
func newOurLocker(c clientConfig) (locker, error) {
	o := serverOptions(c.TTL)
	o.Unguarded, o.Unordered = c.Make == implUnguarded, len(c.Nodes) > 1 && c.Seed/100%10 == 5
	nodes, s, err := connect(c, o)
	if err != nil {
		return nil, err
	}
	if c.Batches {
		// Keep each batch open for a moment, since a process has only a few workers.
		batch.Force(s.(*redis.Quorum).Backend, func() { time.Sleep(time.Millisecond) })
	}
	var b backend.Backend = s
	if c.Make == implLateStart {
		b = backend.Wrap(b, plantLateStart)
	}
	if c.Seed%2 == 1 {
		b = backend.Wrap(b, retry.Middleware(retry.FullJitter(5*time.Millisecond, c.TTL/4)))
	}
	mo := &mutex.Options{TTL: c.TTL}
	if c.Seed/200%2 == 1 {
		mo.Linger = 20 * time.Millisecond
	}
	session, err := mutex.NewSession(b, mo)
	return &ourLocker{nodes, s, session}, err
}

// connect creates a backend for the servers. Two thirds of the processes use redis.Open, as most
// programs do. The remaining third create their own go-redis clients, and so does any process in
// which Open fails.
func connect(c clientConfig, o *redis.Options) ([]goredis.UniversalClient, closableBackend, error) {
	version := 2 + int(c.Seed/100%2)
	if c.Seed/100%3 > 0 {
		query := fmt.Sprintf("?protocol=%d&dial_timeout=%[2]v&read_timeout=%[2]v&write_timeout=%[2]v", version, c.TTL/2)
		switch c.Make {
		case implQuarantine:
			query += "&quarantine=true"
		case implReplicas:
			query += "&replicas=1"
		}
		s, err := redis.Open(context.Background(), o, urlsOf(c, query)...)
		if _, invalid := errors.AsType[*backend.InvalidError](err); invalid {
			return nil, nil, err
		}
		if err == nil {
			return nil, s, nil
		}
	}
	nodes := clientsOf(c, func(o *goredis.UniversalOptions) {
		o.DialTimeout, o.ReadTimeout, o.WriteTimeout, o.Protocol = c.TTL/2, c.TTL/2, c.TTL/2, version
	})
	switch c.Make {
	case implQuarantine:
		o.Quarantine = true
	case implReplicas:
		o.Replicas = 1
	}
	if len(nodes) == 1 {
		s, err := redis.New(nodes[0], o)
		return nodes, s, err
	}
	s, err := redis.NewQuorum(nodes, o)
	return nodes, s, err
}

func (l *ourLocker) lock(ctx context.Context, key string) (hold, error) {
	h, err := l.session.Mutex(key).Hold(ctx)
	if err != nil {
		return nil, err
	}
	return ourHold{h}, nil
}

func (l *ourLocker) close(ctx context.Context) error {
	errs := []error{l.session.Close(ctx), l.b.Close(ctx)}
	for _, n := range l.nodes {
		errs = append(errs, n.Close())
	}
	return errors.Join(errs...)
}

type ourHold struct{ *mutex.Hold }

func (h ourHold) token() int64                     { return int64(h.Token()) }
func (h ourHold) validUntil() time.Time            { return h.Until() }
func (h ourHold) lost() <-chan struct{}            { return h.Lost() }
func (h ourHold) isValid() bool                    { return h.Err() == nil }
func (h ourHold) unlock(ctx context.Context) error { return h.Unlock(ctx) }

// redsyncLocker is the locker that uses go-redsync/redsync.
type redsyncLocker struct {
	*redsync.Redsync
	ttl time.Duration
}

type redsyncHold struct{ *redsync.Mutex }

func (l *redsyncLocker) lock(ctx context.Context, key string) (hold, error) {
	m := l.NewMutex(key, redsync.WithExpiry(l.ttl))
	if err := m.LockContext(ctx); err != nil {
		return nil, err
	}
	return redsyncHold{m}, nil
}

func (l *redsyncLocker) close(context.Context) error { return nil }

func (h redsyncHold) token() int64          { return 0 }
func (h redsyncHold) validUntil() time.Time { return h.Until() }
func (h redsyncHold) lost() <-chan struct{} { return nil }
func (h redsyncHold) isValid() bool         { return time.Now().Before(h.Until()) }

func (h redsyncHold) unlock(ctx context.Context) error {
	_, err := h.UnlockContext(ctx)
	return err
}
