package contest

import (
	"context"
	"errors"
	"log/slog"
	"time"

	metricnoop "go.opentelemetry.io/otel/metric/noop"
	tracenoop "go.opentelemetry.io/otel/trace/noop"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// distmutexClient is distmutex with every feature: tokens, renewal, and telemetry with no-op
// providers.
type distmutexClient struct {
	s            *mutex.Session
	closeBackend func()
	readers      bool
}

func newDistmutexClient(s *jobSpec, b backend.Backend, clean func()) (*distmutexClient, error) {
	tel, err := telemetry.New(&telemetry.Options{
		TracerProvider: tracenoop.NewTracerProvider(),
		MeterProvider:  metricnoop.NewMeterProvider(),
	})
	if err != nil {
		return nil, err
	}
	o := &mutex.Options{TTL: lockTTL, AsyncUnlock: s.Peer == distmutexAsyncPeer}
	if s.Peer == distmutexLingerPeer {
		o.Linger = time.Millisecond
	}
	m, err := mutex.NewSession(backend.Wrap(b, tel.Middleware), o)
	if err != nil {
		return nil, err
	}
	return &distmutexClient{m, clean, s.Readers}, nil
}

func openDistmutex(s *jobSpec) (*distmutexClient, error) {
	switch s.Store {
	case onPostgres:
		return openDistmutexOnPostgres(s)
	case onEtcd:
		return openDistmutexOnEtcd(s)
	}
	return openDistmutexOnRedis(s)
}

func openDistmutexOnRedis(s *jobSpec) (*distmutexClient, error) {
	o := &redis.Options{Logger: slog.New(slog.DiscardHandler), Unsharded: s.Peer == distmutexUnshardedPeer}
	if s.Peer == distmutexNewPeer {
		c := dialAll(s)[0]
		b, err := redis.New(c, o)
		if err != nil {
			return nil, err
		}
		return newDistmutexClient(s, b, func() { b.Close(cancelledContext()); c.Close() })
	}
	b, err := redis.Open(context.Background(), o, s.Topology.urls(s.Addrs)...)
	if err != nil {
		return nil, err
	}
	if q, several := b.(*redis.Quorum); several {
		// The servers are new, so they need no quarantine.
		if err := q.DeclareNew(context.Background()); err != nil && !errors.Is(err, redis.ErrNotNew) {
			return nil, err
		}
	}
	return newDistmutexClient(s, b, func() { b.Close(cancelledContext()) })
}

// cancelledContext returns a context that has ended, so that Close does not wait for servers that
// may be frozen.
func cancelledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func (s *distmutexClient) Mutex(key string) Lock {
	if s.readers {
		return &distmutexLock{hold: s.s.RWMutex(key).RHold}
	}
	return &distmutexLock{hold: s.s.Mutex(key).Hold}
}

func (s *distmutexClient) Close() {
	s.s.Close(cancelledContext())
	s.closeBackend()
}

type distmutexLock struct {
	hold func(context.Context) (*mutex.Hold, error)
	h    *mutex.Hold
}

func (l *distmutexLock) Lock(ctx context.Context) (err error) {
	l.h, err = l.hold(ctx)
	return err
}

func (l *distmutexLock) Unlock() error { return l.h.Unlock(context.Background()) }
func (l *distmutexLock) Token() int64  { return int64(l.h.Token()) }
