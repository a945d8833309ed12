package failover_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestDisposableServerNeverPauses(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 1)[0]
		must(t, redis.DeclareDisposable(t.Context(), s.Client()))
		holder, logged := newBackend(t, &goredis.Options{Addr: s.Addr}, redis.Options{})
		mustBeGranted(t, holder, "k")
		for _, url := range []string{urlOf(s) + longTerms, urlOf(s) + "/7" + longTerms, urlOf(s) + longQuarantine} {
			s.Wipe()
			awaitReport(t, s)
			mustBeGranted(t, mustOpen(t, url), "k")
		}
		mustBeGranted(t, holder, "other")
		if text := logged(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "declared disposable") {
			t.Errorf("got the log %q, want one line about the declaration", text)
		}
	})
}

func TestDisposableDeclarationBelongsToOneProcess(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 2)
		attachReplicas(t, s[0], s[1])
		must(t, redis.DeclareDisposable(t.Context(), s[0].Client()))
		mustBeGranted(t, mustOpen(t, urlOf(s[0])+longTerms), "k")
		eventually(t, "the replica has the record", func() bool { return s[1].Look().Exists(t.Context(), recordKey).Val() == 1 })
		mustDo(t, s[0], "save")
		promote(t, s[1])
		s[0].Restart()
		for _, successor := range s {
			wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, urlOf(successor)+longTerms), "other"))
		}
	})
}

func TestDisposableClusterNeverPauses(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c := redistest.StartCluster(t, f, 3, 0)
		client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: redistest.Addrs(c.Masters), ReadTimeout: redistest.Patience})
		must(t, redis.DeclareDisposable(t.Context(), struct{ goredis.UniversalClient }{client}))
		b := backendOn(t, client, redis.Options{})
		for shard := range c.Masters {
			mustBeGranted(t, b, keyOn(c, shard))
		}
	})
}

func TestDisposableQuorumNeverPauses(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		servers := startServers(t, f, 3)
		var clients []goredis.UniversalClient
		for _, s := range servers {
			must(t, redis.DeclareDisposable(t.Context(), s.Client()))
			clients = append(clients, s.Client())
		}
		open := func() *redis.Quorum {
			q, err := redis.NewQuorum(clients, patientOptions())
			must(t, err)
			t.Cleanup(func() { _ = q.Close(t.Context()) })
			return q
		}
		running := open()
		for i, q := range []*redis.Quorum{running, running, open()} {
			_, err := q.Acquire(t.Context(), backend.Lease{Key: "k", Owner: strings.Repeat("o", i+1), TTL: 30 * time.Second})
			must(t, err)
			for _, s := range servers {
				eventually(t, "the node has the lock", func() bool { return s.Look().Exists(t.Context(), "k").Val() == 1 })
				s.Wipe()
			}
		}
	})
}

func TestDeclareDisposableDoesNothingOnMiniredis(t *testing.T) {
	client := goredis.NewClient(&goredis.Options{Addr: redistest.RunMiniredis(t).Addr()})
	must(t, redis.DeclareDisposable(t.Context(), client))
	mustBeGranted(t, backendOn(t, client, redis.Options{Logger: slog.New(slog.DiscardHandler)}), "k")
}
