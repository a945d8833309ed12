package plainlock_test

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
)

const tryDuration = 10 * time.Millisecond

// waiterGroup runs the waiters of one client in a synctest bubble. Their early tries take
// tryDuration, and fail.
type waiterGroup struct {
	t      *testing.T
	server *miniredis.Miniredis
	client *goredis.Client

	mu    sync.Mutex
	tried []string
}

func newWaiterGroup(t *testing.T) *waiterGroup {
	server := miniredis.NewMiniRedis()
	client := goredis.NewClient(&goredis.Options{
		Addr:   "127.0.0.1:0",
		Dialer: func(context.Context, string, string) (net.Conn, error) { return server.Dial() },
	})
	t.Cleanup(func() {
		time.Sleep(time.Second) // let the subscription end
		client.Close()
		server.Close()
	})
	return &waiterGroup{t: t, server: server, client: client}
}

// add starts a waiter. The waiter's new subscriptions trigger early tries, and add waits until
// those have ended.
func (c *waiterGroup) add(name string, keys ...string) context.CancelFunc {
	ctx, cancel := context.WithCancel(c.t.Context())
	go func() {
		w := plainlock.Waiter{Keys: keys, Servers: []goredis.Scripter{c.client}}
		defer w.Close()
		w.Pause(ctx, time.Hour, func() bool {
			c.mu.Lock()
			c.tried = append(c.tried, name)
			c.mu.Unlock()
			time.Sleep(tryDuration)
			return false
		})
	}()
	time.Sleep(10 * tryDuration)
	c.takeTries()
	return cancel
}

func (c *waiterGroup) release(key string) { c.server.Publish(plainlock.ChannelPrefix+key, "") }

func (c *waiterGroup) takeTries() []string {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	tried := c.tried
	c.tried = nil
	return tried
}

func (c *waiterGroup) wantTries(want ...string) {
	c.t.Helper()
	if got := c.takeTries(); !slices.Equal(got, want) {
		c.t.Errorf("got tries of %q, want %q", got, want)
	}
}

func TestKeyHasOneEarlyTryAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWaiterGroup(t)
		c.add("first", "a", "k", "a")
		c.add("second", "b", "k")
		c.add("third", "k")
		c.add("unrelated", "c")

		c.release("k")
		c.wantTries("first")
		c.release("k")
		c.release("b")
		c.release("c")
		c.wantTries("unrelated")
		time.Sleep(tryDuration)
		c.wantTries("second")
		time.Sleep(tryDuration)
		c.wantTries("third")
		c.release("k")
		time.Sleep(10 * tryDuration)
		c.wantTries() // each waiter has used its one early try for this pause
	})
}

func TestFailedTryCountsOnlyForWaitersThatNeedTheSameKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWaiterGroup(t)
		c.add("pair", "a", "k")
		c.add("same pair", "k", "a")
		c.add("single", "k")
		c.add("second single", "k")
		c.add("other pair", "b", "k")
		c.release("k")
		time.Sleep(10 * tryDuration)
		c.wantTries("pair", "single")
	})
}

func TestReleaseDuringATryTriggersAnotherTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWaiterGroup(t)
		c.add("first", "k")
		c.add("second", "k")
		c.add("third", "k")
		c.release("k")
		c.wantTries("first")
		c.release("k")
		time.Sleep(10 * tryDuration)
		c.wantTries("second")
	})
}

func TestCancelledWaiterPassesItsTurnOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWaiterGroup(t)
		cancel := c.add("first", "k")
		c.add("second", "k")
		c.release("k")
		c.wantTries("first")
		cancel()
		time.Sleep(tryDuration)
		c.wantTries("second")
	})
}

func TestEachClientTriesOnItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		crowds := []*waiterGroup{newWaiterGroup(t), newWaiterGroup(t)}
		for _, c := range crowds {
			c.add("waiter", "k")
		}
		for _, c := range crowds {
			c.release("k")
			c.wantTries("waiter")
		}
	})
}
