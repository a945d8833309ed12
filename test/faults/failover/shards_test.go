package failover_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// twoShards starts a cluster with replicas. It returns the primary that has the common record of tenures, and
// a key of the other shard. That shard goes on while the first is down.
func twoShards(t *testing.T, f redistest.Flavour) (c *redistest.Cluster, common *redistest.Server, key string) {
	c = redistest.StartCluster(t, f, 2, 2, "--cluster-require-full-coverage", "no")
	common = c.Owner(tenuresKey)
	for i := 0; key == "" || c.Owner(key) == common; i++ {
		key = "lock" + strconv.Itoa(i)
	}
	return c, common, key
}

// ownRecord returns the key of a shard's own record.
func ownRecord(t *testing.T, s *redistest.Server) string {
	t.Helper()
	keys := s.Look().Keys(t.Context(), "distmutex:1:tenures?{*").Val()
	if len(keys) != 1 {
		t.Fatalf("the shard has the records %q, want one", keys)
	}
	return keys[0]
}

// recordAsReleased declares a primary new as release 945bb77c does: in the common record, without elections.
func recordAsReleased(t *testing.T, common, primary *redistest.Server) {
	do(t, common, "set", tenuresKey, info(t, primary, "Replication", "master_replid")+"/0 0\n")
}

func TestDeclaredShardNeedsNoOtherShard(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := twoShards(t, f)
		openNew(t, c.URL()+long)
		b := open(t, c.URL()+long)
		common.Kill()
		acquire(t, b, lease(b, key)) // a quarantine would outlast the test
	})
}

func TestShardTakesOverTheRecordOfAnEarlierRelease(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := twoShards(t, f)
		recordAsReleased(t, common, c.Owner(key))
		check(t, try(t, open(t, c.URL()+long), key))
		do(t, common, "del", tenuresKey)
		check(t, try(t, open(t, c.URL()+long), "{"+key+"}later"))
	})
}

func TestQuarantineOfAShardEndsWhileAnotherIsDown(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := twoShards(t, f)
		b := open(t, c.URL()+short)
		common.Kill()
		wantQuarantine(t, "Acquire", try(t, b, key))
		acquire(t, b, lease(b, key))
	})
}

func TestReshardingBeginsNoQuarantine(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, common, key := twoShards(t, f)
		wantQuarantine(t, "Acquire", try(t, open(t, c.URL()+long), key))
		id := info(t, c.Owner(key), "Replication", "master_replid")
		if record := common.Look().Get(t.Context(), tenuresKey).Val(); !strings.Contains(record, id+"/0 ") {
			t.Errorf("the common record lacks the tenure: %q", record)
		}
		recordAsReleased(t, common, c.Owner(key)) // ends the quarantine
		check(t, try(t, open(t, c.URL()+long), key))

		m := c.Migrate(ownRecord(t, c.Owner(key)))
		m.Keys(nil)
		m.End()
		check(t, try(t, open(t, c.URL()+long), "{"+key+"}later"))
		ownRecord(t, c.Owner(key))
	})
}

// Each shard's record names the tenure that was declared new, and the promoted replica has a copy of it.
func TestRecordOfAShardDoesNotCoverItsNextPrimary(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c, _, key := twoShards(t, f)
		openNew(t, c.URL()+long)
		c.FailOver(slices.Index(c.Masters, c.Owner(key)))
		wantQuarantine(t, "Acquire", try(t, open(t, c.URL()+long), key))
	})
}
