package redis_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// prefixHook is a hook that prefixes the keys of commands and scripts with its own text. Like the
// hooks of real programs, it changes the arguments in place.
type prefixHook string

func (p prefixHook) rename(cmds ...goredis.Cmder) {
	for _, cmd := range cmds {
		var keys []any
		switch args := cmd.Args(); cmd.Name() {
		case "eval", "evalsha":
			keys = args[3 : 3+args[2].(int)]
		case "get", "set", "del", "delex", "delifeq", "pttl", "pexpire", "watch":
			keys = args[1:2]
		}
		for i := range keys {
			keys[i] = string(p) + keys[i].(string)
		}
	}
}

func (prefixHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (p prefixHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		p.rename(cmd)
		return next(ctx, cmd)
	}
}

func (p prefixHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		p.rename(cmds...)
		return next(ctx, cmds)
	}
}

// restoringHook is a prefixHook that puts the arguments back afterwards.
type restoringHook struct{ prefixHook }

func (h restoringHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		defer copy(cmd.Args(), slices.Clone(cmd.Args()))
		return h.prefixHook.ProcessHook(next)(ctx, cmd)
	}
}

func (h restoringHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for _, cmd := range cmds {
			defer copy(cmd.Args(), slices.Clone(cmd.Args()))
		}
		return h.prefixHook.ProcessPipelineHook(next)(ctx, cmds)
	}
}

// copyingHook is like prefixHook, but for a script outside a pipeline it prefixes and sends a copy
// of the command instead of the original.
type copyingHook struct{ prefixHook }

func (h copyingHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		script, ok := cmd.(interface{ SetVal(any) })
		if !ok {
			return next(ctx, cmd)
		}
		copied := goredis.NewCmd(ctx, slices.Clone(cmd.Args())...)
		err := h.prefixHook.ProcessHook(next)(ctx, copied)
		script.SetVal(copied.Val())
		return err
	}
}

// refusingHook is a hook that fails a request with a fake server error instead of sending it. Add
// it after other hooks, so that they see the request first.
type refusingHook struct{ next atomic.Pointer[plannedError] }

type plannedError struct{ command, reply string }

func (r *plannedError) Error() string { return r.reply }
func (*plannedError) RedisError()     {}

// refuseNext makes the next command with the given name fail with reply. All other commands in its
// pipeline fail too.
func (r *refusingHook) refuseNext(command, reply string) { r.next.Store(&plannedError{command, reply}) }

// hasRefused reports whether the refusal that refuseNext planned has happened.
func (r *refusingHook) hasRefused() bool { return r.next.Load() == nil }

func (r *refusingHook) refuse(cmds ...goredis.Cmder) error {
	next := r.next.Load()
	for _, cmd := range cmds {
		if next != nil && cmd.Name() == next.command && r.next.CompareAndSwap(next, nil) {
			for _, cmd := range cmds {
				cmd.SetErr(next)
			}
			return next
		}
	}
	return nil
}

func (*refusingHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (r *refusingHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if err := r.refuse(cmd); err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func (r *refusingHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		if err := r.refuse(cmds...); err != nil {
			return err
		}
		return next(ctx, cmds)
	}
}

// hookedRing returns a Ring of one server, whose shard has hooks. The Ring runs them again for each
// retry.
func hookedRing(t *testing.T, s *redistest.Server, hooks ...goredis.Hook) *goredis.Ring {
	ring := goredis.NewRing(&goredis.RingOptions{
		Addrs: map[string]string{"one": s.Addr}, DialTimeout: redistest.Patience, ReadTimeout: redistest.Patience,
		NewClient: func(o *goredis.Options) *goredis.Client {
			shard := goredis.NewClient(o)
			for _, hook := range hooks {
				shard.AddHook(hook)
			}
			return shard
		},
	})
	t.Cleanup(func() { ring.Close() })
	return ring
}

// timeoutHook gives each command a derived context with a time-out.
type timeoutHook struct{}

func (timeoutHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }
func (timeoutHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return next(ctx, cmd)
	}
}
func (timeoutHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

// abandoningHook runs each command in a goroutine, and returns early if the context ends.
type abandoningHook struct{ timeoutHook }

func (abandoningHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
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

// A caller gives up while its request is waiting for a connection. If the connection is ready only
// after the request's grace period, the request must not be sent. That must hold whatever hooks
// were added to the client that New gets.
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
		warmUp(t, b)
		c.AddHook(timeoutHook{})
		hold.Store(true)
		killOtherConns(t, s.Client())
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := b.Acquire(ctx, newLease("k", 20*time.Second)); !errors.Is(err, context.DeadlineExceeded) {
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

// Hooks may use the context from several goroutines. The race detector checks that.
func TestHookMayWatchTheContext(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		c := defaultClient(t, s.Addr)
		b := newBackend(t, c)
		c.AddHook(abandoningHook{})
		for range 20 {
			mustRelease(t, b, mustAcquire(t, b, newLease("k", 20*time.Second)))
		}
	})
}
