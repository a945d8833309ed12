package failover_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// startTwoShards starts a cluster of two shards with replicas. The result other is the primary that
// stores the cluster's common list of tenures. The result key belongs to the second shard, which keeps
// serving while other is down.
func startTwoShards(t *testing.T, f redistest.Flavour) (c *redistest.Cluster, other *redistest.Server, key string) {
	c = redistest.StartCluster(t, f, 2, 2, "--cluster-require-full-coverage", "no")
	other = c.Owner("distmutex:1:tenures\x00")
	for i := 0; key == "" || c.Owner(key) == other; i++ {
		key = "lock" + strconv.Itoa(i)
	}
	return c, other, key
}

func TestShardDeclaredNewWorksWhileAnotherIsDown(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, other, key := startTwoShards(t, f)
		openAndDeclareNew(t, c.URL()+longQuarantine)
		b := mustOpen(t, c.URL()+longQuarantine)
		other.Kill()
		mustAcquire(t, b, newLease(b, key)) // would fail if the shard were quarantined
	})
}

func TestQuarantineOfAShardEndsWhileAnotherIsDown(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, other, key := startTwoShards(t, f)
		b := mustOpen(t, c.URL()+shortQuarantine)
		other.Kill()
		wantQuarantine(t, "Acquire", tryAcquire(t, b, key))
		mustAcquire(t, b, newLease(b, key))
	})
}

// Each of the first slots of the guard's record moves in turn, so that both shards lose a copy of
// their record and gain a copy of the other's.
func TestReshardingBeginsNoPause(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		for _, query := range []string{longQuarantine, "?max_ttl=10m"} {
			c := redistest.StartCluster(t, f, 2, 0)
			openAndDeclareNew(t, c.URL()+longQuarantine)
			earlier := mustOpen(t, c.URL()+query)
			for tag := range 8 {
				m := c.Migrate("{" + strconv.Itoa(tag) + "}")
				m.Keys(nil)
				m.End()
				for _, b := range []*redis.Backend{earlier, mustOpen(t, c.URL()+query)} {
					for i := range 8 {
						must(t, b.Release(t.Context(), mustBeGranted(t, b, "lock"+strconv.Itoa(i))))
					}
				}
			}
		}
	})
}

// A promoted replica inherits the record that declared the old primary new. It must be quarantined
// all the same.
func TestRecordOfAShardDoesNotCoverItsNextPrimary(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, _, key := startTwoShards(t, f)
		openAndDeclareNew(t, c.URL()+longQuarantine)
		c.FailOver(slices.Index(c.Masters, c.Owner(key)))
		wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, c.URL()+longQuarantine), key))
	})
}

// Neither Acquire nor Close may block on another shard that is frozen. The client's read timeout is
// an hour, so blocking would exceed the test's deadline.
func TestSilentShardDelaysNeitherAQuarantineNorClose(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, other, key := startTwoShards(t, f)
		ctx, cancel := context.WithTimeout(t.Context(), redistest.Patience)
		defer cancel()
		opened, err := redis.Open(ctx, nil, c.URL()+shortQuarantine+"&read_timeout=1h")
		must(t, err)
		b := opened.(*redis.Backend)
		// Send a command before the shard is frozen, since go-redis may contact any node before its
		// first command.
		_, err = b.Inspect(ctx, key)
		must(t, err)
		other.Freeze()
		defer other.Thaw()
		_, err = b.Acquire(ctx, newLease(b, key))
		if backend.UnavailableFor(err) > 2500*time.Millisecond {
			t.Errorf("got %v, want a quarantine of 3s less the wait for the common list", err)
		}
		for backend.UnavailableFor(err) > 0 {
			_, err = b.Acquire(ctx, newLease(b, key))
		}
		must(t, errors.Join(err, b.Close(ctx), ctx.Err()))
	})
}

// On Redis 8, an atomic slot move makes both shards look promoted, but changes only the source
// shard's replication ID. The source must be quarantined, and the other shard must not.
func TestAtomicMoveQuarantinesOnlyItsSource(t *testing.T) {
	effort.Full(t, "resharding of Redis")
	t.Parallel()
	c := redistest.StartCluster(t, redistest.Redis8, 2, 0)
	source := c.Owner(recordKey)
	keys := map[bool]string{} // keys[true] is on the source shard, and keys[false] on the other
	for i := 0; len(keys) < 2; i++ {
		key := "lock" + strconv.Itoa(i)
		keys[c.Owner(key) == source] = key
	}
	b := openAndDeclareNew(t, c.URL()+longQuarantine)
	c.MigrateAtomically(recordKey)
	mustBeGranted(t, mustOpen(t, c.URL()+longQuarantine), keys[false])
	wantQuarantine(t, "Acquire on the source", tryAcquire(t, b, keys[true]))
}

func TestOutageIsPartialWhileAnotherShardServes(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, other, key := startTwoShards(t, f)
		b := openAndDeclareNew(t, c.URL()+longQuarantine)
		for _, replica := range c.Replicas {
			replica.Kill()
		}
		awaitOutage := func(what string, partial bool) {
			eventually(t, what, func() bool {
				failed, ok := errors.AsType[*backend.Error](tryAcquire(t, b, key))
				return ok && errors.Is(failed, backend.ErrUnavailable) && failed.Partial == partial
			})
		}
		c.Owner(key).Kill()
		awaitOutage("the outage is one shard's", true)
		other.Kill()
		awaitOutage("the outage is the cluster's", false)
	})
}
