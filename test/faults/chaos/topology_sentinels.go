package main

import (
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// startSentinels starts sentinels that fail over only on request.
func (w *world) startSentinels() {
	w.tb.Helper()
	s := redistest.StartSentinels(w.tb, w.Flavour, 2, 3)
	w.addNodes(primary, s.Primary)
	w.addNodes(replica, s.Replicas...)
	w.addNodes(sentinel, s.Sentinels...)
	w.topologyFaults = []fault{
		{name: "planned failover", weight: 4, nodes: len(w.hosts), role: anyRole, inject: failOverWithWritesPaused},
		{name: "sentinel frozen", weight: 4, nodes: 1, role: sentinel, unhealthy: true, inject: freezeNodes},
		{name: "sentinel cut off", weight: 4, nodes: 1, role: sentinel, unhealthy: true, inject: cutNode},
	}
}

// failOverWithWritesPaused causes a failover that loses no data. It pauses writes on the old
// primary before a replica is promoted, and keeps them paused until the old primary has become a
// replica. SENTINEL FAILOVER alone would leave two primaries for some seconds.
func failOverWithWritesPaused(n *nemesis, _ *injection) {
	old := n.hostsWithRole(primary)[0]
	n.awaitEach(replica, "a replica is linked", (*host).linked)
	old.doUntilOK("client", "pause", time.Hour.Milliseconds(), "write")
	n.awaitEach(replica, "a replica has all writes", func(h *host) bool {
		offset := old.replication("master_repl_offset")
		return offset != "" && h.replication("slave_repl_offset") == offset
	})
	next := n.promoteReplica()

	// Demote the old primary directly, since the sentinels can't. While its writes are paused, each
	// sentinel's connection to it blocks at the sentinel's next PUBLISH.
	ip, port, _ := strings.Cut(next.Addr, ":")
	old.doUntilOK("replicaof", ip, port)
	old.doUntilOK("client", "unpause")
	n.recordFailover(old.Server, next.Server)
	n.awaitEach(sentinel, "a sentinel has finished the failover", func(h *host) bool {
		return strings.Contains(h.infoField("master0", "info", "sentinel"), "address="+next.Addr)
	})
}

// promoteReplica asks a sentinel for a failover, and returns the new primary.
func (w *world) promoteReplica() *host {
	leader := w.hostsWithRole(sentinel)[0]
	w.await("a sentinel begins the failover", func() bool {
		return leader.do("sentinel", "failover", redistest.Watched) == nil
	})
	replicas := w.hostsWithRole(replica)
	var promoted int
	w.await("a replica is promoted", func() bool {
		promoted = slices.IndexFunc(replicas, func(h *host) bool { return h.replication("role") == "master" })
		return promoted >= 0
	})
	return replicas[promoted]
}
