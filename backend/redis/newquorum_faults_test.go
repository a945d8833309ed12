package redis_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// behindProxies runs a test with a quorum of three servers, each behind a proxy.
func behindProxies(t *testing.T, settings string, test func(t *testing.T, q backend.Backend, ps []*redistest.Proxy, servers []*redistest.Server)) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		var ps []*redistest.Proxy
		var urls []string
		servers := redistest.Start(t, f, 3)
		for _, s := range servers {
			p := redistest.NewProxy(t, s.Addr)
			ps, urls = append(ps, p), append(urls, "redis://"+p.Addr+"?read_timeout=1m&dial_timeout=1m"+settings)
		}
		q, err := open(t, &redis.Options{Logger: slog.New(slog.DiscardHandler), Quorum: quorum.Options{NodeTimeout: longTimeout}}, urls...)
		if err != nil {
			t.Fatal(err)
		}
		declare(t, q.(*redis.Quorum))
		for range 5 {
			warm(t, q)
		}
		test(t, q, ps, servers)
	})
}

// Answers that are late at any moment cost no error and no lock, and leave nothing behind.
func TestQuorumSurvivesLateAnswers(t *testing.T) {
	behindProxies(t, "", func(t *testing.T, q backend.Backend, ps []*redistest.Proxy, servers []*redistest.Server) {
		for range effort.Rounds(400) {
			p := ps[rand.N(3)]
			late := time.AfterFunc(rand.N(2*time.Millisecond), func() { p.Delay(0, 5*time.Millisecond) })
			mustRelease(t, q, mustAcquire(t, q, lease("k", 30*time.Second)))
			late.Stop()
			p.Delay(0, 0)
		}
		for i, s := range servers {
			c := s.Client()
			eventually(t, fmt.Sprintf("server %d has no lock", i), func() bool { return c.Exists(t.Context(), "k").Val() == 0 })
		}
	})
}

// Nor do connections that were closed while they rested, whether or not the client is to
// try again.
func TestQuorumSurvivesClosedConnections(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{"", "&max_retries=3"} {
		t.Run(settings, func(t *testing.T) {
			behindProxies(t, settings, func(t *testing.T, q backend.Backend, ps []*redistest.Proxy, _ []*redistest.Server) {
				for round := range 20 {
					for _, p := range ps {
						p.Cut()
					}
					time.Sleep(5 * time.Millisecond)
					for range 3 { // a new key, since the cut may have hit the last release on its way to the third node
						mustRelease(t, q, mustAcquire(t, q, lease(fmt.Sprint("k", round), 20*time.Second)))
					}
				}
			})
		})
	}
}

// A lock that was lost is said to be, though the connections were closed meanwhile.
func TestQuorumReleaseTellsOfALoss(t *testing.T) {
	behindProxies(t, "", func(t *testing.T, q backend.Backend, ps []*redistest.Proxy, servers []*redistest.Server) {
		held := mustAcquire(t, q, lease("k", 20*time.Second))
		if !onAll(held, servers) {
			t.Fatal("the lock did not reach all servers")
		}
		for i, s := range servers {
			s.Client().Set(t.Context(), "k", "another", 20*time.Second)
			ps[i].Cut()
		}
		time.Sleep(5 * time.Millisecond)
		if err := q.Release(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("release: got %v, want ErrLost", err)
		}
	})
}
