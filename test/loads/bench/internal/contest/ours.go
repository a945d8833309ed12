package contest

import (
	"context"
	"errors"
	"log/slog"

	metricnoop "go.opentelemetry.io/otel/metric/noop"
	tracenoop "go.opentelemetry.io/otel/trace/noop"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// session is distmutex with every feature: tokens, renewal, and telemetry with no-op providers.
type session struct {
	s       *mutex.Session
	clean   func()
	readers bool
}

func newSession(s *spec, b backend.Backend, clean func()) (*session, error) {
	tel, err := telemetry.New(&telemetry.Options{
		TracerProvider: tracenoop.NewTracerProvider(),
		MeterProvider:  metricnoop.NewMeterProvider(),
	})
	if err != nil {
		return nil, err
	}
	o := &mutex.Options{TTL: ttl, AsyncUnlock: s.Peer == oursAsync}
	m, err := mutex.NewSession(backend.Wrap(b, tel.Middleware), o)
	if err != nil {
		return nil, err
	}
	return &session{m, clean, s.Readers}, nil
}

func newOurs(s *spec) (*session, error) {
	switch s.Store {
	case onPostgres:
		return newOursOnPostgres(s)
	case onEtcd:
		return newOursOnEtcd(s)
	}
	return newOursOnRedis(s)
}

func newOursOnRedis(s *spec) (*session, error) {
	o := &redis.Options{Logger: slog.New(slog.DiscardHandler), Unsharded: s.Peer == oursUnsharded}
	if s.Peer == oursNew {
		c := dialAll(s)[0]
		b, err := redis.New(c, o)
		if err != nil {
			return nil, err
		}
		return newSession(s, b, func() { b.Close(cancelled()); c.Close() })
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
	return newSession(s, b, func() { b.Close(cancelled()) })
}

// cancelled is a context that has ended: servers may be frozen, and nobody waits.
func cancelled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func (s *session) Mutex(key string) Lock {
	if s.readers {
		return &leased{hold: s.s.RWMutex(key).RHold}
	}
	return &leased{hold: s.s.Mutex(key).Hold}
}

func (s *session) Close() {
	s.s.Close(cancelled())
	s.clean()
}

type leased struct {
	hold func(context.Context) (*mutex.Hold, error)
	h    *mutex.Hold
}

func (l *leased) Lock(ctx context.Context) (err error) {
	l.h, err = l.hold(ctx)
	return err
}

func (l *leased) Unlock() error { return l.h.Unlock(context.Background()) }
func (l *leased) Token() int64  { return int64(l.h.Token()) }
