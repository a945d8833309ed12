//go:build unix

package command

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

func testHoldAfterAWait(t *testing.T, s *deployment) {
	checkHoldsAfterAWait(t, s.connect(t, clientConfig{}), s.connect(t, clientConfig{}))
}

func testHoldAfterAWaitOnOtherKindsOfRedis(t *testing.T, _ *deployment) {
	flavour := redistest.Flavours()[0]
	redistest.NeedsControl(t, flavour)
	servers := redistest.Start(t, flavour, 2)
	addr := servers[0].DeclareNew().Addr
	sentinels := redistest.StartSentinels(t, flavour, 0, 1).DeclareNew()
	cluster := redistest.StartCluster(t, flavour, 1, 0).DeclareNew()
	oneServer := func() goredis.UniversalClient {
		return goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: waitLimit})
	}
	unusedServer := func() goredis.UniversalClient { // only such a server can be declared new
		return goredis.NewClient(&goredis.Options{Addr: servers[1].Addr, ReadTimeout: waitLimit})
	}
	kinds := map[string]struct {
		connect func() goredis.UniversalClient
		options redis.Options
	}{
		"Quarantine": {unusedServer, redis.Options{Quarantine: true}},
		"Unordered":  {oneServer, redis.Options{Unordered: true}},
		"Plain":      {oneServer, redis.Options{Plain: true}},
		"wrapped": {connect: func() goredis.UniversalClient {
			return struct{ goredis.UniversalClient }{oneServer()}
		}},
		"Ring": {connect: func() goredis.UniversalClient {
			return goredis.NewRing(&goredis.RingOptions{Addrs: map[string]string{"shard": addr}, ReadTimeout: waitLimit})
		}},
		"sentinels": {connect: func() goredis.UniversalClient {
			addrs := redistest.Addrs(sentinels.Sentinels)
			return goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: redistest.Watched, SentinelAddrs: addrs, ReadTimeout: waitLimit})
		}},
		"cluster": {connect: func() goredis.UniversalClient {
			return goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: redistest.Addrs(cluster.Masters), ReadTimeout: waitLimit})
		}},
	}
	for name, kind := range kinds {
		t.Run(name, func(t *testing.T) {
			o := kind.options
			o.MaxTTL, o.Logger = longTTL, slog.New(slog.DiscardHandler)
			open := func() *redis.Backend {
				client := kind.connect()
				t.Cleanup(func() { client.Close() })
				b, err := redis.New(client, &o)
				must(t, err)
				closeAtEnd(t, b)
				return b
			}
			first := open()
			if o.Quarantine {
				must(t, first.DeclareNew(t.Context()))
			}
			checkHoldsAfterAWait(t, first, open())
		})
	}
}

// waitCase describes how a caller waits for a lock.
type waitCase struct {
	holderReads, waiterReads bool
	ttl, wait                time.Duration
}

// checkHoldsAfterAWait checks that a hold is valid for over half of its TTL, however long it has
// waited, and behind whom. The holder and the waiter use the two given backends.
func checkHoldsAfterAWait(t *testing.T, ofHolder, ofWaiter backend.Backend) {
	holder := openSession(t, ofHolder, mutex.Options{})
	var g errgroup.Group
	for _, ttl := range []time.Duration{10 * time.Second, longTTL} {
		waiter := openSession(t, ofWaiter, mutex.Options{TTL: ttl})
		for _, wait := range []time.Duration{200 * time.Millisecond, 3 * time.Second} {
			for _, c := range []waitCase{{}, {holderReads: true}, {waiterReads: true}} {
				c.ttl, c.wait = ttl, wait
				g.Go(func() error { return c.check(t, holder, waiter) })
			}
		}
	}
	must(t, g.Wait())
}

func (c waitCase) check(t *testing.T, holder, waiter *mutex.Session) error {
	key := fmt.Sprint(t.Name(), c)
	take := func(s *mutex.Session, reads bool) (*mutex.Hold, error) {
		if reads {
			return s.RWMutex(key).RHold(t.Context())
		}
		return s.Mutex(key).Hold(t.Context())
	}
	first, err := take(holder, c.holderReads)
	if err != nil {
		return err
	}
	var unlocked time.Time
	var unlock errgroup.Group
	unlock.Go(func() error {
		time.Sleep(c.wait)
		unlocked = time.Now()
		return first.Unlock(t.Context())
	})
	second, err := take(waiter, c.waiterReads)
	if err != nil {
		return err
	}
	until := second.Until()
	if err := unlock.Wait(); err != nil {
		return err
	}
	// Count from the Unlock, so that a stall after the grant does not shorten the result.
	if valid := until.Sub(unlocked); valid <= c.ttl/2 {
		t.Errorf("%+v: the hold is valid for %v, want over half of its TTL", c, valid)
	}
	return nil
}
