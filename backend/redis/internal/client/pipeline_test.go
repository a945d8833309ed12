package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// barrierHook is a hook that holds back each pipeline for the key "first" until the barrier is
// opened. It counts the other pipelines.
type barrierHook struct {
	opened         chan struct{}
	reached        chan struct{} // gets an element for each pipeline that is held back
	otherPipelines atomic.Int32
	fail           error // if set, the other pipelines fail with it
}

func newBarrierHook() *barrierHook {
	return &barrierHook{opened: make(chan struct{}), reached: make(chan struct{})}
}

func (b *barrierHook) DialHook(next goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) { return next(ctx, network, addr) }
}

func (b *barrierHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook { return next }

func (b *barrierHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		if cmds[0].Name() != "incr" {
			return next(ctx, cmds) // a command that go-redis sends by itself
		}
		if cmds[0].Args()[1] == "first" {
			b.reached <- struct{}{}
			<-b.opened
			return next(ctx, cmds)
		}
		b.otherPipelines.Add(1)
		if b.fail != nil {
			for _, cmd := range cmds {
				cmd.SetErr(b.fail)
			}
			return b.fail
		}
		return next(ctx, cmds)
	}
}

// startMiniredis starts a simulated server. That is enough, since these tests cover only the
// client's side.
func startMiniredis(t *testing.T) *redistest.Server {
	t.Helper()
	return redistest.Start(t, redistest.Miniredis, 1)[0]
}

func incr(t *testing.T, c *client.Client, ctx context.Context, key string) error {
	t.Helper()
	cmd := goredis.NewIntCmd(ctx, "incr", key)
	if err := c.Do(ctx, cmd); err != nil {
		return err
	}
	return cmd.Err()
}

// callWhileBusy starts n calls while all connections are busy, and frees the connections once all
// calls are waiting. It returns the error of each call.
func callWhileBusy(t *testing.T, s *redistest.Server, b *barrierHook, n int, ctxOf func(i int) context.Context) []error {
	t.Helper()
	redis := redistest.NewClient(t, s.Addr)
	redis.AddHook(b)
	c := client.New(redis)
	var all sync.WaitGroup
	const connections = 8 // including the spare and the reserve senders
	for range connections {
		all.Go(func() {
			if err := incr(t, c, t.Context(), "first"); err != nil {
				t.Error(err)
			}
		})
		<-b.reached
	}
	errs := make([]error, n)
	for i := range n {
		all.Go(func() { errs[i] = incr(t, c, ctxOf(i), fmt.Sprint("k", i)) })
	}
	for c.Requests() < connections+n {
		time.Sleep(time.Millisecond)
	}
	close(b.opened)
	all.Wait()
	return errs
}

func TestCallsOfManyGoroutinesSharePipelines(t *testing.T) {
	t.Parallel()
	b := newBarrierHook()
	for _, err := range callWhileBusy(t, startMiniredis(t), b, 100, func(int) context.Context { return t.Context() }) {
		if err != nil {
			t.Error(err)
		}
	}
	if got := b.otherPipelines.Load(); got > 4 {
		t.Errorf("got %d pipelines for 100 calls, want at most 4", got)
	}
}

// The error of one call does not affect the others, and a call that is cancelled early enough is
// not sent.
func TestCallsInOnePipelineFailIndependently(t *testing.T) {
	t.Parallel()
	s := startMiniredis(t)
	if err := s.Look().HSet(t.Context(), "k1", "f", "v").Err(); err != nil {
		t.Fatal(err)
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	errs := callWhileBusy(t, s, newBarrierHook(), 5, func(i int) context.Context {
		if i == 2 {
			return gone
		}
		return t.Context()
	})
	for i, err := range errs {
		switch {
		case i == 1 && !client.IsReply(err):
			t.Errorf("a hash at the key: %v", err)
		case i == 2 && (!errors.Is(err, context.Canceled) || client.Abandoned(err) == nil):
			t.Errorf("cancelled: %v", err)
		case i != 1 && i != 2 && err != nil:
			t.Errorf("call %d: %v", i, err)
		}
	}
	if n := s.Client().Exists(t.Context(), "k2").Val(); n != 0 {
		t.Error("a call that was cancelled before it was sent was carried out")
	}
}

func TestFailedPipelineFailsEachOfItsCalls(t *testing.T) {
	t.Parallel()
	b := newBarrierHook()
	b.fail = errors.New("connection cut")
	for _, err := range callWhileBusy(t, startMiniredis(t), b, 20, func(int) context.Context { return t.Context() }) {
		if !errors.Is(err, b.fail) {
			t.Error(err)
		}
	}
	if b.otherPipelines.Load() == 0 {
		t.Error("nothing travelled together")
	}
}

// watchedConn calls a function before it writes an INCR.
type watchedConn struct {
	net.Conn
	before func()
}

func (c watchedConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("incr")) {
		c.before()
	}
	return c.Conn.Write(p)
}

// contextWaitingHook is a hook that calls begun with a pipeline's context, and then blocks until
// that context ends.
type contextWaitingHook struct {
	goredis.Hook
	begun func(context.Context)
}

func (h contextWaitingHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		h.begun(ctx)
		<-ctx.Done()
		return ctx.Err()
	}
}

// A request that is sent alone gets a context that has the caller's values, and ends after the
// caller's context does. It must not use the caller's Done channel, since that would force a lazy
// context to create the channel.
func TestLoneRequestEndsWithItsCaller(t *testing.T) {
	t.Parallel()
	type key struct{}
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "value"))
	defer cancel()
	redis := goredis.NewClient(&goredis.Options{Addr: redistest.Unused(t)})
	defer redis.Close()
	redis.AddHook(contextWaitingHook{newBarrierHook(), func(own context.Context) {
		if own.Value(key{}) != "value" || own.Err() != nil || own.Done() == ctx.Done() {
			t.Errorf("value %v, error %v, the caller's channel: %v", own.Value(key{}), own.Err(), own.Done() == ctx.Done())
		}
		cancel()
	}})
	err := incr(t, client.New(redis), ctx, "k")
	over := client.Abandoned(err)
	if !errors.Is(err, context.Canceled) || over == nil {
		t.Fatalf("got %v", err)
	}
	select {
	case <-over:
	case <-time.After(time.Minute):
		t.Error("the request goes on")
	}
}

// The request of an abandoned call goes on, and WaitFor can wait for it.
func TestCancelledCallReturnsWhileItsRequestContinues(t *testing.T) {
	t.Parallel()
	s := startMiniredis(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	held, send := context.WithTimeout(t.Context(), 30*time.Second)
	defer send()
	redis := goredis.NewClient(&goredis.Options{
		Addr: s.Addr, MaxRetries: -1, ReadTimeout: time.Minute, ContextTimeoutEnabled: true,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return watchedConn{conn, func() { cancel(); <-held.Done() }}, nil
		},
	})
	defer redis.Close()
	c := client.New(redis)
	err := incr(t, c, ctx, "k")
	over := client.Abandoned(err)
	if !errors.Is(err, context.Canceled) || over == nil || held.Err() != nil {
		t.Fatalf("got %v; the request is still held back: %v", err, held.Err() == nil)
	}
	if again := client.WaitFor(ctx, over); client.Abandoned(again) != over {
		t.Errorf("a wait that was cancelled: %v", again)
	}
	send()
	if err := client.WaitFor(t.Context(), over); err != nil || s.Client().Get(t.Context(), "k").Val() != "1" {
		t.Errorf("it was not carried out (%v)", err)
	}
	if err := c.Drain(t.Context()); err != nil {
		t.Error(err)
	}
	if err := c.Begin(); !errors.Is(err, goredis.ErrClosed) {
		t.Errorf("a call after the end: %v", err)
	}
}
