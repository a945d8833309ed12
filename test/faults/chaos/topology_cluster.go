package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// nodeTimeout is the setting cluster-node-timeout. Two failovers of a shard must be at least
// 2*nodeTimeout apart, even if they are requested by a command.
const nodeTimeout = 5 * time.Second

// clusterFaults implements the faults that change a cluster. Each of them reserves all nodes, so
// only one runs at a time.
type clusterFaults struct {
	*redistest.Cluster
	lastFailover map[int]time.Time // keyed by shard
}

// startCluster starts a cluster that fails over only on request.
func (w *world) startCluster() {
	w.tb.Helper()
	c := &clusterFaults{
		Cluster:      redistest.StartCluster(w.tb, w.Flavour, 3, 3, "--cluster-allow-replica-migration", "no"),
		lastFailover: make(map[int]time.Time),
	}
	w.addNodes(primary, c.Masters...)
	w.addNodes(replica, c.Replicas...)
	for _, h := range w.hosts {
		h.doUntilOK("config", "set", "cluster-replica-no-failover", "yes", "cluster-node-timeout", nodeTimeout.Milliseconds())
	}
	all := len(w.hosts)
	w.topologyFaults = []fault{
		{name: "planned failover", weight: 5, nodes: all, role: anyRole, inject: c.failOver},
		{name: "slot moved key by key", weight: 8, nodes: all, role: anyRole, inject: c.moveKeys},
	}
	if w.Flavour != redistest.Redis7 {
		w.topologyFaults = append(w.topologyFaults, fault{name: "slot moved atomically", weight: 4, nodes: all, role: anyRole, inject: c.moveAtomically})
	}
}

// failOver sends CLUSTER FAILOVER to the shard of a contended lock. That kind of failover loses no
// data.
func (c *clusterFaults) failOver(n *nemesis, s *injection) {
	shard := slices.Index(c.Masters, c.Owner(n.contendedKey(s)))
	if time.Since(c.lastFailover[shard]) < 2*nodeTimeout {
		s.aborted = true
		return
	}
	n.awaitHealthyCluster()
	c.FailOver(shard)
	c.lastFailover[shard] = time.Now()
	n.recordFailover(c.Replicas[shard], c.Masters[shard])
}

// moveKeys moves the slot of a contended lock slowly, so that the lock, its counter and its queue
// are on different servers for a while.
func (c *clusterFaults) moveKeys(n *nemesis, s *injection) {
	n.awaitHealthyCluster()
	key := n.contendedKey(s)
	m := c.Migrate(key)
	s.pause(0, n.TTL)
	m.Keys(func(string) bool { return s.rng.IntN(2) == 0 })
	s.pause(50*ms, 3*n.TTL)
	m.Keys(nil)
	s.pause(0, n.TTL)
	m.End()
	c.awaitOwner(n, key, m.To)
}

func (c *clusterFaults) moveAtomically(n *nemesis, s *injection) {
	n.awaitHealthyCluster()
	key := n.contendedKey(s)
	c.awaitOwner(n, key, c.MigrateAtomically(key))
}

// awaitOwner waits until all servers know the new owner of key's slot. That includes the replicas:
// if the owner's replica were promoted before it knew of the move, it would not claim the slot.
func (c *clusterFaults) awaitOwner(n *nemesis, key string, owner *redistest.Server) {
	n.awaitEach(anyRole, "a server knows the slot's new owner", func(h *host) bool { return c.OwnerBy(h.Server, key) == owner })
}

// awaitHealthyCluster waits until the cluster has recovered from earlier faults, as an operator
// does before a change.
func (w *world) awaitHealthyCluster() {
	epoch := func(h *host) string { return h.infoField("cluster_current_epoch", "cluster", "info") }
	w.awaitEach(replica, "a replica is linked", (*host).linked)
	w.awaitEach(anyRole, "the cluster is up, and has one epoch", func(h *host) bool {
		return h.infoField("cluster_state", "cluster", "info") == "ok" && epoch(h) == epoch(w.host(0))
	})
}

func (n *nemesis) contendedKey(s *injection) string { return fmt.Sprint("k", s.rng.IntN(n.Keys)) }
