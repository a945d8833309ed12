package redis_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// limit is a hook that gives each command a time of its own.
type limit struct{}

func (limit) DialHook(next goredis.DialHook) goredis.DialHook { return next }
func (limit) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return next(ctx, cmd)
	}
}
func (limit) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

// leaver is one that leaves a command when the context ends.
type leaver struct{ limit }

func (leaver) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		done := make(chan error, 1)
		go func() { done <- next(ctx, cmd) }()
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// A call that has no connection when its time to finish is over is not sent when it gets one,
// whatever hooks a client of New has.
func TestHookMayDeriveItsContext(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		var hold atomic.Bool
		open := make(chan struct{})
		c := defaultClient(t, s.Addr, func(o *goredis.Options) {
			o.DialTimeout = 10 * time.Second
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if hold.Load() {
					<-open
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
		})
		b := newBackend(t, c)
		warm(t, b)
		c.AddHook(limit{})
		hold.Store(true)
		hangUp(t, s.Client())
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := b.Acquire(ctx, lease("k", 20*time.Second)); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		closing, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := b.Close(closing); err != nil { // waits until the request has given up
			t.Error(err)
		}
		close(open)
		time.Sleep(200 * time.Millisecond)
		if s.Client().Exists(t.Context(), "k").Val() != 0 {
			t.Error("the call was sent after it had given up, and took the key")
		}
	})
}

// Hooks may ask the context from several goroutines. Under -race.
func TestHookMayWatchTheContext(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := defaultClient(t, s.Addr)
		b := newBackend(t, c)
		c.AddHook(leaver{})
		for range 20 {
			mustRelease(t, b, mustAcquire(t, b, lease("k", 20*time.Second)))
		}
	})
}
