package redistest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// clusterSlots is the number of slots in a cluster.
const clusterSlots = 16384

// immediateSyncArgs are server arguments that make a replica's first sync begin at once.
var immediateSyncArgs = []string{"--repl-diskless-sync-delay", "0"}

// Cluster is a set of servers that share the slots of a Redis Cluster. A server counts as failed
// only after minutes without an answer, so that a busy machine causes no failover; see
// [Cluster.Hurry].
type Cluster struct {
	Masters  []*Server
	Replicas []*Server // Replicas[i] replicates Masters[i], and has caught up

	tb testing.TB
}

// StartCluster starts a cluster with the given numbers of masters and replicas, and waits until all
// servers know each other. The first masters get one replica each.
func StartCluster(tb testing.TB, f Flavour, masters, replicas int, args ...string) *Cluster {
	tb.Helper()
	NeedsControl(tb, f)
	args = append(slices.Concat(immediateSyncArgs, []string{"--cluster-enabled", "yes", "--cluster-node-timeout", "1000", "--cluster-replica-validity-factor", "0"}), args...)
	all := Start(tb, f, masters+replicas, args...)
	c := &Cluster{Masters: all[:masters], Replicas: all[masters:], tb: tb}
	c.form(all)
	for i, s := range c.Replicas {
		mustRunCommand(c.tb, s, "cluster", "replicate", c.id(c.Masters[i]))
	}
	c.await("the replicas have caught up", c.Replicas, func(s *Server) bool {
		return infoField(mustRunCommand(tb, s, "info", "replication"), "master_link_status") == "up"
	})
	c.await("all servers know the replicas", all, func(s *Server) bool {
		return strings.Count(mustRunCommand(tb, s, "cluster", "nodes"), "slave ") == replicas
	})
	return c
}

// form assigns the slots and waits until the cluster is up. A short node timeout speeds that up,
// but on a busy machine a handshake may then expire, or a server be marked as failed. So form keeps
// introducing the servers with the short timeout and switching to the long timeout, until all
// servers are healthy.
func (c *Cluster) form(all []*Server) {
	c.tb.Helper()
	for i, s := range all {
		if n := len(c.Masters); i < n {
			mustRunCommand(c.tb, s, "cluster", "addslotsrange", i*clusterSlots/n, (i+1)*clusterSlots/n-1)
		}
		mustRunCommand(c.tb, s, "cluster", "set-config-epoch", i+1)
	}
	unready := func(s *Server) bool {
		info, nodes := mustRunCommand(c.tb, s, "cluster", "info"), mustRunCommand(c.tb, s, "cluster", "nodes")
		return infoField(info, "cluster_known_nodes") != strconv.Itoa(len(all)) || infoField(info, "cluster_state") != "ok" ||
			strings.Contains(nodes, "fail") || strings.Contains(nodes, "handshake")
	}
	var met time.Time
	mustWaitUntil(c.tb, "all servers know each other", func() bool {
		if time.Since(met) > 4*time.Second {
			c.meet(all)
			met = time.Now()
		}
		if slices.ContainsFunc(all, unready) {
			return false
		}
		c.setNodeTimeout(300_000)
		if slices.ContainsFunc(all, unready) {
			c.Hurry()
			return false
		}
		return true
	})
}

// meet introduces the servers to each other.
func (c *Cluster) meet(all []*Server) {
	c.tb.Helper()
	for i, s := range all {
		for _, other := range all[i+1:] {
			host, port, _ := strings.Cut(other.Addr, ":")
			mustRunCommand(c.tb, s, "cluster", "meet", host, port)
		}
	}
}

// Hurry shortens the cluster's node timeout, so that a failed server is detected quickly and a
// failover can begin.
func (c *Cluster) Hurry() { c.setNodeTimeout(1000) }

func (c *Cluster) setNodeTimeout(milliseconds int) {
	c.tb.Helper()
	for _, s := range c.running() {
		mustRunCommand(c.tb, s, "config", "set", "cluster-node-timeout", milliseconds)
	}
}

// URL returns the cluster's address for redis.Open.
func (c *Cluster) URL() string { return "redis+cluster://" + strings.Join(Addrs(c.Masters), ",") }

// FailOver swaps the roles of the i-th master and its replica, and updates Masters and Replicas. It
// loses no data, and returns when all masters know of the swap.
func (c *Cluster) FailOver(i int) {
	c.tb.Helper()
	old, next := c.Masters[i], c.Replicas[i]
	var asked time.Time
	mustWaitUntil(c.tb, "the replica is a master", func() bool {
		if time.Since(asked) > 6*time.Second { // ask again: Redis abandons a failover after 5 s
			next.Look().ClusterFailover(c.tb.Context())
			asked = time.Now()
		}
		return infoField(mustRunCommand(c.tb, next, "info", "replication"), "role") == "master"
	})
	c.Masters[i], c.Replicas[i] = next, old
	awaitReplicaSync(c.tb, old)
	// In CLUSTER NODES, a replica's line has its master's ID after the flags.
	follows := " " + c.id(next) + " "
	c.await("all masters know of the failover", c.Masters, func(s *Server) bool {
		return strings.Contains(mustRunCommand(c.tb, s, "cluster", "nodes"), follows)
	})
}

// awaitReplicaSync waits until a server is a replica, and has its primary's data.
func awaitReplicaSync(tb testing.TB, s *Server) {
	tb.Helper()
	mustWaitUntil(tb, "a replica has caught up", func() bool {
		return infoField(mustRunCommand(tb, s, "info", "replication"), "master_link_status") == "up"
	})
}

// Owner returns the master that has a key's slot, as the first running server sees it.
func (c *Cluster) Owner(key string) *Server {
	c.tb.Helper()
	return c.OwnerBy(c.running()[0], key)
}

// OwnerBy is like Owner, but asks the given server.
func (c *Cluster) OwnerBy(by *Server, key string) *Server {
	c.tb.Helper()
	slot := c.slot(key)
	for line := range strings.Lines(mustRunCommand(c.tb, by, "cluster", "nodes")) {
		fields := strings.Fields(line)
		if len(fields) < 9 || !slices.ContainsFunc(fields[8:], func(r string) bool { return slotInRange(slot, r) }) {
			continue
		}
		addr, _, _ := strings.Cut(fields[1], "@")
		for _, s := range slices.Concat(c.Masters, c.Replicas) {
			if s.Addr == addr {
				return s
			}
		}
	}
	c.tb.Fatalf("nobody has slot %d", slot)
	return nil
}

func slotInRange(slot int, slotRange string) bool {
	from, to, ok := strings.Cut(slotRange, "-")
	if !ok {
		to = from
	}
	low, err1 := strconv.Atoi(from)
	high, err2 := strconv.Atoi(to)
	return err1 == nil && err2 == nil && low <= slot && slot <= high
}

// Migration moves a hash slot from one master to another, in steps that the test controls.
type Migration struct {
	From, To *Server

	c    *Cluster
	slot int
}

// Migrate begins to move a key's slot, with all that is in it, to another master.
func (c *Cluster) Migrate(key string) *Migration {
	c.tb.Helper()
	m := &Migration{From: c.Owner(key), c: c, slot: c.slot(key)}
	m.To = c.Masters[(slices.Index(c.Masters, m.From)+1)%len(c.Masters)]
	mustRunCommand(c.tb, m.To, "cluster", "setslot", m.slot, "importing", c.id(m.From))
	mustRunCommand(c.tb, m.From, "cluster", "setslot", m.slot, "migrating", c.id(m.To))
	return m
}

// Keys moves the keys that are in the slot now. If pick is not nil, it moves only the keys that
// pick accepts.
func (m *Migration) Keys(pick func(key string) bool) {
	m.c.tb.Helper()
	keys, err := m.From.Client().ClusterGetKeysInSlot(m.c.tb.Context(), m.slot, 1000).Result()
	if err != nil {
		m.c.tb.Fatal(err)
	}
	host, port, _ := strings.Cut(m.To.Addr, ":")
	for _, k := range keys {
		if pick == nil || pick(k) {
			mustRunCommand(m.c.tb, m.From, "migrate", host, port, k, 0, 10_000)
		}
	}
}

// End finishes the migration: it tells every master that the slot now belongs to m.To.
func (m *Migration) End() {
	m.c.tb.Helper()
	order := append([]*Server{m.To, m.From}, m.c.Masters...)
	for _, s := range order {
		mustRunCommand(m.c.tb, s, "cluster", "setslot", m.slot, "node", m.c.id(m.To))
	}
}

// MigrateAtomically makes the servers themselves move a key's slot to another master. It returns
// that master when all masters know of the move. It needs Redis 8.4 or Valkey 9.
func (c *Cluster) MigrateAtomically(key string) *Server {
	c.tb.Helper()
	from, slot := c.Owner(key), c.slot(key)
	to := c.Masters[(slices.Index(c.Masters, from)+1)%len(c.Masters)]
	switch from.Flavour {
	case Redis8:
		mustRunCommand(c.tb, to, "cluster", "migration", "import", slot, slot)
	case Valkey9:
		mustRunCommand(c.tb, from, "cluster", "migrateslots", "slotsrange", slot, slot, "node", c.id(to))
	default:
		c.tb.Fatalf("%s moves slots key by key", from.Flavour)
	}
	c.await("the slot has moved", c.Masters, func(s *Server) bool { return c.OwnerBy(s, key) == to })
	return to
}

func (c *Cluster) slot(key string) int {
	n, err := c.running()[0].Client().ClusterKeySlot(c.tb.Context(), key).Result()
	if err != nil {
		c.tb.Fatal(err)
	}
	return int(n)
}

func (c *Cluster) id(s *Server) string { return mustRunCommand(c.tb, s, "cluster", "myid") }

func (c *Cluster) running() (all []*Server) {
	for _, s := range slices.Concat(c.Masters, c.Replicas) {
		if s.proc.isRunning() {
			all = append(all, s)
		}
	}
	return all
}

func (c *Cluster) await(what string, servers []*Server, ok func(*Server) bool) {
	c.tb.Helper()
	for _, s := range servers {
		mustWaitUntil(c.tb, what, func() bool { return ok(s) })
	}
}

// mustRunCommand sends one command on a new connection, and returns the answer as text.
func mustRunCommand(tb testing.TB, s *Server, args ...any) string {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), serverTimeout)
	defer cancel()
	c := newClient(s.Addr)
	defer c.Close()
	v, err := c.Do(ctx, args...).Result()
	if err != nil && !errors.Is(err, goredis.Nil) {
		tb.Fatalf("%v on %s: %v", args, s.Addr, err)
	}
	return fmt.Sprint(v)
}

// mustWaitUntil polls until ok reports true, and fails the test after serverTimeout.
func mustWaitUntil(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	for deadline := time.Now().Add(serverTimeout); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			tb.Fatalf("not within %v: %s", serverTimeout, what)
		}
	}
}
