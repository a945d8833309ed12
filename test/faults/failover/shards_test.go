package failover_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// startTwoShards starts a cluster of two shards with replicas. The result common is the primary
// that stores tenuresKey, the cluster-wide record of when each primary took over. The result key
// belongs to the other shard, which keeps serving while common is down.
func startTwoShards(t *testing.T, f redistest.Flavour) (c *redistest.Cluster, common *redistest.Server, key string) {
	c = redistest.StartCluster(t, f, 2, 2, "--cluster-require-full-coverage", "no")
	common = c.Owner(tenuresKey)
	for i := 0; key == "" || c.Owner(key) == common; i++ {
		key = "lock" + strconv.Itoa(i)
	}
	return c, common, key
}

// ownRecordKey returns the key in which a shard records when its own primary took over.
func ownRecordKey(t *testing.T, s *redistest.Server) string {
	t.Helper()
	keys := s.Look().Keys(t.Context(), "distmutex:1:tenures?{*").Val()
	if len(keys) != 1 {
		t.Fatalf("the shard has the records %q, want one", keys)
	}
	return keys[0]
}

// declareNewInOldFormat declares a primary new as version 945bb77c of distmutex does: in the
// cluster-wide record, without an election count.
func declareNewInOldFormat(t *testing.T, common, primary *redistest.Server) {
	mustDo(t, common, "set", tenuresKey, infoField(t, primary, "Replication", "master_replid")+"/0 0\n")
}

// awaitCommonRecord waits until the cluster-wide record, tenuresKey, lists the primary's
// replication ID.
func awaitCommonRecord(t *testing.T, c *redistest.Cluster, primary *redistest.Server) {
	t.Helper()
	id := infoField(t, primary, "Replication", "master_replid")
	eventually(t, "the common record has the tenure", func() bool {
		return strings.Contains(c.Owner(tenuresKey).Look().Get(t.Context(), tenuresKey).Val(), id+"/0 ")
	})
}

// tryWithCommonRecord calls tryAcquire on a new client that has to read the cluster-wide record,
// tenuresKey. It makes up to three attempts, since each waits only a second for that record, which
// may be too short on a busy machine.
func tryWithCommonRecord(t *testing.T, url, key string) (err error) {
	b := mustOpen(t, url)
	for range 3 {
		if err = tryAcquire(t, b, key); backend.UnavailableFor(err) == 0 {
			break
		}
	}
	return err
}

func TestShardDeclaredNewWorksWhileAnotherIsDown(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := startTwoShards(t, f)
		openAndDeclareNew(t, c.URL()+longQuarantine)
		b := mustOpen(t, c.URL()+longQuarantine)
		common.Kill()
		mustAcquire(t, b, newLease(b, key)) // would fail if the shard were quarantined
	})
}

func TestShardAdoptsRecordWrittenByEarlierVersion(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := startTwoShards(t, f)
		declareNewInOldFormat(t, common, c.Owner(key))
		must(t, tryWithCommonRecord(t, c.URL()+longQuarantine, key))
		mustDo(t, common, "del", tenuresKey)
		must(t, tryAcquire(t, mustOpen(t, c.URL()+longQuarantine), "{"+key+"}later"))
	})
}

func TestQuarantineOfAShardEndsWhileAnotherIsDown(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := startTwoShards(t, f)
		b := mustOpen(t, c.URL()+shortQuarantine)
		common.Kill()
		wantQuarantine(t, "Acquire", tryAcquire(t, b, key))
		mustAcquire(t, b, newLease(b, key))
	})
}

func TestReshardingBeginsNoQuarantine(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := startTwoShards(t, f)
		wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, c.URL()+longQuarantine), key))
		awaitCommonRecord(t, c, c.Owner(key))
		declareNewInOldFormat(t, common, c.Owner(key)) // ends the quarantine
		must(t, tryWithCommonRecord(t, c.URL()+longQuarantine, key))

		m := c.Migrate(ownRecordKey(t, c.Owner(key)))
		m.Keys(nil)
		m.End()
		must(t, tryWithCommonRecord(t, c.URL()+longQuarantine, "{"+key+"}later"))
		ownRecordKey(t, c.Owner(key))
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
		c, common, key := startTwoShards(t, f)
		ctx, cancel := context.WithTimeout(t.Context(), redistest.Patience)
		defer cancel()
		opened, err := redis.Open(ctx, nil, c.URL()+shortQuarantine+"&read_timeout=1h")
		must(t, err)
		b := opened.(*redis.Backend)
		// Send a command before the shard is frozen, since go-redis may contact any node before its
		// first command.
		_, err = b.Inspect(ctx, key)
		must(t, err)
		common.Freeze()
		defer common.Thaw()
		_, err = b.Acquire(ctx, newLease(b, key))
		if backend.UnavailableFor(err) > 2500*time.Millisecond {
			t.Errorf("got %v, want a quarantine of 3s less the wait for the common record", err)
		}
		for backend.UnavailableFor(err) > 0 {
			_, err = b.Acquire(ctx, newLease(b, key))
		}
		must(t, errors.Join(err, b.Close(ctx), ctx.Err()))
	})
}

func TestNewClientRefillsTheCommonRecord(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := startTwoShards(t, f)
		openAndDeclareNew(t, c.URL()+longQuarantine)
		mustDo(t, common, "del", tenuresKey)
		must(t, tryAcquire(t, mustOpen(t, c.URL()+longQuarantine), key))
		awaitCommonRecord(t, c, c.Owner(key))

		m := c.Migrate(ownRecordKey(t, c.Owner(key)))
		m.Keys(nil)
		m.End()
		must(t, tryWithCommonRecord(t, c.URL()+longQuarantine, "{"+key+"}later"))
	})
}

// On Redis 8, an atomic slot move makes both shards look promoted, but changes only the source
// shard's replication ID. The source must be quarantined, and the other shard must not.
func TestAtomicMoveQuarantinesOnlyItsSource(t *testing.T) {
	effort.Full(t, "resharding of Redis")
	t.Parallel()
	c := redistest.StartCluster(t, redistest.Redis8, 2, 0)
	const firstRecord = tenuresKey + "{0}"
	source := c.Owner(firstRecord)
	keys := map[bool]string{} // keys[true] is on the source shard, and keys[false] on the other
	for i := 0; len(keys) < 2; i++ {
		key := "lock" + strconv.Itoa(i)
		keys[c.Owner(key) == source] = key
	}
	b := mustOpen(t, c.URL()+shortQuarantine)
	for _, key := range keys {
		outlastQuarantine(t, c.Owner(key))
		must(t, tryAcquire(t, b, key))
		awaitCommonRecord(t, c, c.Owner(key))
	}
	c.MigrateAtomically(firstRecord)
	must(t, tryWithCommonRecord(t, c.URL()+shortQuarantine, "{"+keys[false]+"}later"))
	wantQuarantine(t, "Acquire on the source", tryAcquire(t, b, "{"+keys[true]+"}later"))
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
