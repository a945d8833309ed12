package failover_test

// These tests check what doc/dev/parts/redis.md says of the moment at which a quarantine begins.

import (
	"strconv"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func infoField(t *testing.T, s *redistest.Server, section, field string) string {
	return s.Look().InfoMap(t.Context(), section).Item(section, field)
}

// outlastQuarantine returns when a server has run for longer than a short quarantine.
func outlastQuarantine(t *testing.T, s *redistest.Server) {
	eventually(t, "the server is old enough", func() bool {
		seconds, _ := strconv.Atoi(infoField(t, s, "Server", "uptime_in_seconds"))
		return seconds >= 5
	})
}

func TestQuarantineBeginsAtStartOrAtFirstAttempt(t *testing.T) {
	const atStart, atFirstAttempt = true, false
	alone := func(t *testing.T, f redistest.Flavour) (*redistest.Server, string) {
		s := startServers(t, f, 1)[0]
		return s, urlOf(s) + shortQuarantine
	}
	withReplica := func(t *testing.T, f redistest.Flavour) (*redistest.Server, string) {
		s := startServers(t, f, 2)
		attachReplicas(t, s[0], s[1])
		return s[0], urlOf(s[0]) + shortQuarantine
	}
	shard := func(replicas int) func(*testing.T, redistest.Flavour) (*redistest.Server, string) {
		return func(t *testing.T, f redistest.Flavour) (*redistest.Server, string) {
			c := redistest.StartCluster(t, f, 1, replicas)
			return c.Masters[0], c.URL() + shortQuarantine
		}
	}
	for name, c := range map[string]struct {
		deploy        func(*testing.T, redistest.Flavour) (primary *redistest.Server, url string)
		beginsAtStart bool
	}{
		"one server":               {alone, atStart},
		"a primary with a replica": {withReplica, atStart},
		"a shard without replicas": {shard(0), atStart},
		"a shard with a replica":   {shard(1), atFirstAttempt},
		"the option Replicas": {func(t *testing.T, f redistest.Flavour) (*redistest.Server, string) {
			s, url := withReplica(t, f)
			return s, url + "&replicas=1"
		}, atFirstAttempt},
		"a primary that has restarted from its file": {func(t *testing.T, f redistest.Flavour) (*redistest.Server, string) {
			s, url := withReplica(t, f)
			mustDo(t, s, "save")
			s.Restart()
			return s, url
		}, atFirstAttempt},
		"a single server that has restarted from its file": {func(t *testing.T, f redistest.Flavour) (*redistest.Server, string) {
			s, url := alone(t, f)
			mustDo(t, s, "save")
			s.Restart()
			return s, url
		}, atStart},
	} {
		t.Run(name, func(t *testing.T) {
			onServers(t, func(t *testing.T, f redistest.Flavour) {
				primary, url := c.deploy(t, f)
				outlastQuarantine(t, primary)
				if err := tryAcquire(t, mustOpen(t, url), "k"); c.beginsAtStart {
					must(t, err)
				} else {
					wantQuarantine(t, "Acquire", err)
				}
			})
		})
	}
}

func TestPromotedServerIsQuarantinedWhenReplicasJoinOrLeave(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 2)
		promote(t, s[0])
		b := openAndDeclareNew(t, urlOf(s[0])+longQuarantine)
		must(t, tryAcquire(t, b, "alone"))
		attachReplicas(t, s[0], s[1])
		wantQuarantine(t, "Acquire after the first replica", tryAcquire(t, b, "k"))

		endQuarantine(t, s[0])
		must(t, tryAcquire(t, b, "with a replica"))
		mustDo(t, s[0], "config", "set", "repl-backlog-ttl", 1)
		s[1].Kill()
		eventually(t, "the backlog is freed", func() bool { return infoField(t, s[0], "Replication", "repl_backlog_active") == "0" })
		wantQuarantine(t, "Acquire without a backlog", tryAcquire(t, b, "k"))
	})
}

func TestSyncedPromotedServerIsNotQuarantinedByNewReplica(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 2)
		attachReplicas(t, s[0], s[1])
		eventually(t, "the replica has its copy", func() bool { return infoField(t, s[1], "Replication", "master_link_status") == "up" })
		promote(t, s[1])
		b := openAndDeclareNew(t, urlOf(s[1])+longQuarantine)
		attachReplicas(t, s[1], s[0])
		must(t, tryAcquire(t, b, "k"))
	})
}

// A promoted primary without replicas frees its replication backlog, and with it forgets its
// predecessor's replication ID. It must still be quarantined.
func TestPromotedShardWithoutABacklogIsQuarantined(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c := redistest.StartCluster(t, f, 1, 1)
		outlastQuarantine(t, c.Replicas[0])
		c.FailOver(0)
		promoted := c.Masters[0]
		mustDo(t, promoted, "config", "set", "repl-backlog-ttl", 1)
		c.Replicas[0].Kill()
		eventually(t, "the backlog is freed", func() bool { return infoField(t, promoted, "Replication", "repl_backlog_active") == "0" })
		wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, c.URL()+shortQuarantine), "k"))
	})
}
