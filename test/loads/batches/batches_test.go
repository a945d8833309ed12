// Package batches counts what groups, semaphores and renewals cost on a real Redis server.
package batches

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// meteredRedis is a backend on a real server whose writes and commands are counted.
type meteredRedis struct {
	*redis.Backend
	admin  *goredis.Client
	writes atomic.Int64
}

type meteredConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c meteredConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func newMeteredRedis(b *testing.B, f redistest.Flavour) *meteredRedis {
	addr := redistest.Start(b, f, 1)[0].Addr
	r := &meteredRedis{admin: goredis.NewClient(&goredis.Options{Addr: addr})}
	client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return meteredConn{c, &r.writes}, err
	}})
	var err error
	if r.Backend, err = redis.New(client, nil); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _, _, _ = r.Close(context.Background()), client.Close(), r.admin.Close() })
	return r
}

var commandCalls = regexp.MustCompile(`cmdstat_(\S+):calls=(\d+)`)

// reportCost runs f, and reports its round trips and commands, divided by n. Commands that scripts
// run count too.
func (r *meteredRedis) reportCost(b *testing.B, n float64, unit string, f func()) {
	r.admin.ConfigResetStat(b.Context())
	r.writes.Store(0)
	f()
	writes, commands := r.writes.Load(), 0
	for _, m := range commandCalls.FindAllStringSubmatch(r.admin.Info(b.Context(), "commandstats").Val(), -1) {
		if calls, _ := strconv.Atoi(m[2]); m[1] != "config|resetstat" {
			commands += calls
		}
	}
	b.ReportMetric(float64(writes)/n, "trips/"+unit)
	b.ReportMetric(float64(commands)/n, "commands/"+unit)
	b.ReportMetric(0, "ns/op")
}

// BenchmarkCosts counts round trips and commands, with and without batches. Run it with
// -benchtime 1x.
func BenchmarkCosts(b *testing.B) {
	flavour := redistest.Flavours()[0]
	if flavour == redistest.Miniredis {
		b.Skip("not measured: it needs a real server")
	}
	lock := func(b *testing.B, get func() (*mutex.Holds, error)) *mutex.Holds {
		hs, err := get()
		if err != nil {
			b.Fatal(err)
		}
		return hs
	}
	fill := func(b *testing.B, r *meteredRedis, keys []string) {
		for _, key := range keys {
			if _, err := r.Acquire(b.Context(), backend.Lease{Key: key, Owner: "filler", TTL: 30 * time.Second}); err != nil {
				b.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		name    string
		options mutex.Options
		run     func(*testing.B, *meteredRedis, *mutex.Session)
	}{
		{name: "100 free keys", run: func(b *testing.B, r *meteredRedis, s *mutex.Session) {
			get := func() (*mutex.Holds, error) { return s.All(slotKeys(100)...).Hold(b.Context()) }
			_ = lock(b, get).Unlock(b.Context()) // connects, and loads the scripts
			r.reportCost(b, 1, "lock", func() { lock(b, get) })
		}},
		{name: "1 of 1000 slots free", run: func(b *testing.B, r *meteredRedis, s *mutex.Session) {
			fill(b, r, slotKeys(999))
			cycles := func(n int) {
				for range n {
					_ = lock(b, func() (*mutex.Holds, error) { return s.Semaphore("k", 1000).Acquire(b.Context(), 1) }).Unlock(b.Context())
				}
			}
			cycles(5)
			r.reportCost(b, 20, "cycle", func() { cycles(20) })
		}},
		{name: "idle waiter for 1000 slots", run: func(b *testing.B, r *meteredRedis, s *mutex.Session) {
			fill(b, r, slotKeys(1000))
			go s.Semaphore("k", 1000).Acquire(b.Context(), 1)
			time.Sleep(2500 * time.Millisecond)
			r.reportCost(b, 4, "s", func() { time.Sleep(4 * time.Second) })
		}},
		{name: "1000 holds", options: mutex.Options{RenewEvery: time.Second}, run: func(b *testing.B, r *meteredRedis, s *mutex.Session) {
			lock(b, func() (*mutex.Holds, error) { return s.All(slotKeys(1000)...).Hold(b.Context()) })
			// Wait until every hold has stored its description.
			time.Sleep(2500 * time.Millisecond)
			// The session makes about 1,000 renewals a second.
			r.reportCost(b, 3, "s", func() { time.Sleep(3 * time.Second) })
		}},
	} {
		for _, how := range []string{"batches", "single calls"} {
			b.Run(string(flavour)+"/"+c.name+"/"+how, func(b *testing.B) {
				r := newMeteredRedis(b, flavour)
				var client backend.Backend = r.Backend
				if how != "batches" {
					// Disable batches by passing the wrapper: a type that only embeds the backend
					// does not offer them.
					client = r
				}
				s, err := mutex.NewSession(client, &c.options)
				if err != nil {
					b.Fatal(err)
				}
				defer s.Close(context.Background())
				c.run(b, r, s)
			})
		}
	}
}

// slotKeys returns the keys of the first n slots of the semaphore k.
func slotKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprint("k#", i)
	}
	return keys
}
