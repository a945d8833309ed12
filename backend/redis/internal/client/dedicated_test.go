package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// dedicated is a client that was made of a URL, as Open makes it.
func dedicated(t *testing.T, addr string) *client.Client {
	t.Helper()
	url := "redis://" + addr + "?read_timeout=5m"
	redis, err := client.FromURL(url, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := client.New(redis)
	c.Own()
	c.DedicateConn(url, nil)
	t.Cleanup(func() {
		if err := errors.Join(c.Drain(context.Background()), c.Close()); err != nil {
			t.Error(err)
		}
	})
	return c
}

// Whoever is alone uses the connection for that. One is enough, though go-redis would have
// others for pipelines.
func TestCallsOfOneGoroutineTravelAlone(t *testing.T) {
	t.Parallel()
	c := dedicated(t, server(t).Addr)
	for range 20 {
		if err := incr(t, c, t.Context(), "k"); err != nil {
			t.Error(err)
		}
		if err := c.Do(t.Context(), goredis.NewCmd(t.Context(), "get", "k"), goredis.NewCmd(t.Context(), "pttl", "k")); err != nil {
			t.Error(err)
		}
	}
	if pool := c.Redis.PoolStats(); pool.Hits+pool.Misses != 0 {
		t.Errorf("%d of 40 calls did not", pool.Hits+pool.Misses)
	}
	if n := c.DedicatedConns(); n != 1 {
		t.Errorf("they have %d connections", n)
	}
}

// The connection ends with the lazy context of its call, and nobody else notices.
func TestContextEndsACallThatTravelsAlone(t *testing.T) {
	t.Parallel()
	p := redistest.NewProxy(t, server(t).Addr)
	c := dedicated(t, p.Addr)
	if err := incr(t, c, t.Context(), "warm"); err != nil {
		t.Fatal(err)
	}
	ended := c.ClosedConns()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	unanswered := p.KeepReply(1, "incr")
	go func() {
		select {
		case <-unanswered: // no sooner, since a call that was not sent leaves its connection alone
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := incr(t, c, lazy.WithCancel(ctx), "k"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if c.ClosedConns() == ended {
		t.Error("its connection is still there")
	}
	for range 5 {
		if err := incr(t, c, t.Context(), "next"); err != nil {
			t.Error(err)
		}
		time.Sleep(30 * time.Millisecond) // until calls travel alone again
	}
}
