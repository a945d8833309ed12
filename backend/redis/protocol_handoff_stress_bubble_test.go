package redis_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

var (
	bubbleCount    = flag.Int("bubbles", 2, "how many storms TestStormInABubble makes")
	firstStormSeed = flag.Uint64("bubble", 1, "the seed of the first")
)

// This test is TestStormOverTheHandoffQueue in virtual time. The server is simulated, and its clock
// is wrong within the allowed drift. The networks delay each chunk of a stream separately.
// Everything else is the real code. The same seed gives the same faults, but the scheduler decides
// the order of the goroutines.
func TestStormInABubble(t *testing.T) {
	effort.Long(t, "storms")
	t.Parallel()
	for i := range *bubbleCount {
		seed := *firstStormSeed + uint64(i)
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newSimServer(t, seed).runStorm(t) })
		})
	}
}

// simServer is a simulated server in a synctest bubble. Each of its clients has a simNetwork.
type simServer struct {
	random      *rand.Rand
	server      *miniredis.Miniredis
	began       time.Time
	clockOffset time.Duration // how far the server's clock is ahead at first
	clockRate   float64

	mu   sync.Mutex
	down bool
}

func newSimServer(t *testing.T, seed uint64) *simServer {
	dice := rand.New(rand.NewPCG(seed, 0))
	b := &simServer{
		random: dice, server: miniredis.NewMiniRedis(), began: time.Now(),
		clockOffset: time.Duration(dice.Int64N(int64(2*time.Hour))) - time.Hour,
		clockRate:   1 + 0.009*(2*dice.Float64()-1),
	}
	t.Cleanup(func() {
		b.server.Close()
		time.Sleep(time.Minute) // let the data in flight arrive
	})
	return b
}

// clock returns the server's time.
func (b *simServer) clock() time.Time {
	since := time.Since(b.began)
	return b.began.Add(b.clockOffset + time.Duration(float64(since)*b.clockRate))
}

// dial connects directly to the server, without injecting network faults.
func (b *simServer) dial() (net.Conn, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.down {
		return nil, syscall.ECONNREFUSED
	}
	fresh := b.server.Server() == nil
	c, err := b.server.Dial()
	if err == nil && fresh {
		b.server.Server().SetPreHook(redistest.ExpiryHook(b.server, b.clock))
	}
	return c, err
}

// runStorm lets fifteen clients in three processes contend for a key, first under random faults and
// then without faults.
func (b *simServer) runStorm(t *testing.T) {
	const lasts, calm = 30 * time.Second, 12 * time.Second
	st := handoffStorm{longestWait: 6 * time.Second}
	ctx, cancel := context.WithTimeout(t.Context(), lasts+calm)
	defer cancel()
	faulty, over := context.WithTimeout(ctx, lasts)
	defer over()
	var all sync.WaitGroup
	crashes := rand.New(rand.NewPCG(b.random.Uint64(), 1))
	all.Go(func() { b.crashRepeatedly(faulty, crashes) })
	for range 3 {
		n := &simNetwork{simServer: b, random: rand.New(rand.NewPCG(b.random.Uint64(), 2))}
		backend := newBackend(t, n.client(t))
		weather := rand.New(rand.NewPCG(b.random.Uint64(), 3))
		all.Go(func() { n.injectFaults(faulty, weather) })
		for range 5 {
			all.Go(func() { st.runClient(ctx, backend) })
		}
	}
	all.Wait()
	st.checkHolds(t)
	b.wantNothingLeft(t)
	st.wantProgress(t, b.began.Add(lasts+calm/3), ctx)
}

// wantNothingLeft checks that the lock and its queue are gone after all clients have left.
func (b *simServer) wantNothingLeft(t *testing.T) {
	time.Sleep(time.Second) // let the last holder's term end
	c := defaultClient(t, "127.0.0.1:0", func(o *goredis.Options) {
		o.Dialer = func(context.Context, string, string) (net.Conn, error) { return b.dial() }
	})
	for _, key := range []string{"k", redis.HandoffKey("k")} {
		if n, err := c.Exists(t.Context(), key).Result(); n != 0 || err != nil {
			t.Errorf("%q is there after all have gone (error %v)", key, err)
		}
	}
}

// wantProgress checks that holds followed each other without long gaps after the faults ended,
// although some holds are never released.
func (st *handoffStorm) wantProgress(t *testing.T, last time.Time, ctx context.Context) {
	end, _ := ctx.Deadline()
	st.holds = append(st.holds, stormHold{granted: end})
	for _, h := range st.holds {
		if h.granted.Before(last) {
			continue
		}
		if gap := h.granted.Sub(last); gap > 3*time.Second {
			t.Errorf("nobody got the lock for %v after the faults were over", gap)
		}
		last = h.granted
	}
}

// crashRepeatedly stops and restarts the server at random times. The server keeps its data.
func (b *simServer) crashRepeatedly(ctx context.Context, dice *rand.Rand) {
	for ctx.Err() == nil {
		sleepUnlessDone(ctx, time.Duration(dice.Int64N(int64(10*time.Second))))
		b.stop()
		sleepUnlessDone(ctx, time.Duration(dice.Int64N(int64(time.Second))))
		b.start()
	}
}

func (b *simServer) stop() {
	b.mu.Lock()
	b.down = true
	b.mu.Unlock()
	b.server.Close()
}

func (b *simServer) start() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.down = false
}
