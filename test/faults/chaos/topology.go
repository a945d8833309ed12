package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// topology says whether the servers of a run are independent, are managed by sentinels, or form a
// cluster.
type topology string

const (
	independent topology = ""          // one server, or a quorum
	sentinels   topology = "sentinels" // a primary, two replicas and three sentinels
	cluster     topology = "cluster"   // three primaries with a replica each
)

// role is what a node does. A node keeps its number and its proxies when its role changes.
type role int

const (
	primary role = iota // each independent server is a primary too
	replica
	sentinel
	anyRole // the fault may affect nodes of any role
)

// setServers sets Topology and Nodes from one value of the flag -nodes.
func (c *config) setServers(name string) error {
	c.Topology = independent
	c.Nodes = map[string]int{"1": 1, "3": 3, "5": 5}[name]
	switch t := topology(name); {
	case t == sentinels, t == cluster:
		c.Topology = t
	case c.Nodes == 0:
		return fmt.Errorf("-nodes has %q, want 1, 3, 5, %s or %s", name, sentinels, cluster)
	}
	return nil
}

func (c config) isQuorum() bool { return c.Topology == independent && c.Nodes > 1 }

// startServers starts the nodes, and adds the faults that only their topology has.
func (w *world) startServers() {
	w.tb.Helper()
	switch w.Topology {
	case independent:
		w.startIndependent()
	case sentinels:
		w.startSentinels()
	case cluster:
		w.startCluster()
	}
	w.Nodes = len(w.hosts)
}

func (w *world) startIndependent() {
	w.tb.Helper()
	dir := w.tb.TempDir()
	for i := range w.Nodes {
		w.hosts = append(w.hosts, newHost(w.tb, w.Flavour, filepath.Join(dir, fmt.Sprint(i))))
	}
	w.spare = newHost(w.tb, w.Flavour, filepath.Join(dir, "spare"))
	w.canSetClocks = true
	for _, h := range append(slices.Clone(w.hosts), w.spare) {
		if err := h.FixedClock(); err != nil {
			w.tb.Logf("not checked: what comes of clocks that are moved: %v", err)
			w.canSetClocks = false
			break
		}
	}
	if err := w.declareNew(); err != nil {
		w.tb.Fatal(err)
	}
}

// addNodes adds running servers to the world, as nodes with role r.
func (w *world) addNodes(r role, servers ...*redistest.Server) {
	for _, s := range servers {
		w.hosts = append(w.hosts, &host{Server: s, role: r})
	}
}

// nodesWithRole returns the nodes that currently have role r.
func (w *world) nodesWithRole(r role) (nodes []int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for node, h := range w.hosts {
		if r == anyRole || h.role == r {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// hostsWithRole returns the servers that currently have role r.
func (w *world) hostsWithRole(r role) (hosts []*host) {
	for _, node := range w.nodesWithRole(r) {
		hosts = append(hosts, w.host(node))
	}
	return hosts
}

// recordFailover records that two servers have changed roles.
func (w *world) recordFailover(old, next *redistest.Server) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range w.hosts {
		switch h.Server {
		case old:
			h.role = replica
		case next:
			h.role = primary
		}
	}
}

// seedNodes returns the nodes whose addresses a client is configured with.
func (w *world) seedNodes() []int {
	if w.Topology == sentinels {
		return w.nodesWithRole(sentinel)
	}
	return w.nodesWithRole(primary)
}

// advertiseProxyAddresses makes a client's proxies replace server addresses in replies with their
// own addresses, so that the client only ever learns of its proxies.
func (w *world) advertiseProxyAddresses(s *clientSlot) {
	var servers []string
	for _, h := range w.hosts {
		servers = append(servers, h.Addr)
	}
	redistest.HideServers(servers, s.proxies)
}

// await waits for one step of a failover or slot move, by polling until done returns true. A
// timeout fails the run, since it is unclear which guarantees apply to a half-finished change.
func (w *world) await(what string, done func() bool) {
	const limit = time.Minute // the machine may be busy
	for deadline := time.Now().Add(limit); !done(); time.Sleep(20 * ms) {
		if time.Now().After(deadline) {
			w.tb.Fatalf("not within %v: %s", limit, what)
		}
	}
}

// awaitEach calls await for each server that has role r.
func (w *world) awaitEach(r role, what string, done func(*host) bool) {
	for _, h := range w.hostsWithRole(r) {
		w.await(what, func() bool { return done(h) })
	}
}

// infoField returns one value from the reply to a command such as INFO, or "" if there is none.
func (h *host) infoField(name string, command ...any) string {
	text, _ := withClient(h, func(ctx context.Context, c *goredis.Client) (string, error) { return c.Do(ctx, command...).Text() })
	for line := range strings.Lines(text) {
		if value, found := strings.CutPrefix(line, name+":"); found {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func (h *host) replication(name string) string { return h.infoField(name, "info", "replication") }

// linked reports whether a replica is connected to its primary.
func (h *host) linked() bool { return h.replication("master_link_status") == "up" }
