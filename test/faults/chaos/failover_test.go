package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// incident is something that happens to a primary under load.
type incident struct {
	name    string
	servers string // a value of the flag -nodes
	do      func(*world)

	// unsafe lists the implementations in which the incident must produce two holders at once. That
	// proves that the incident is harmful.
	unsafe []string

	// safe lists the implementations that must keep all guarantees.
	safe []string
}

// Groups of implementations.
var (
	unguarded       = []string{implUnguarded}
	guarded         = []string{implOurs, implQuarantine, implReplicas}
	withReplicas    = []string{implReplicas}
	withoutReplicas = []string{implOurs, implQuarantine}
)

// The default options are safe in each incident, unless its replicas leave a primary that still takes
// writes. The manual states that limit.
var incidents = []incident{
	{"server restarts empty", "1", restartEmpty, unguarded, withoutReplicas},
	{"server restarts from an older log", "1", restartFromOlderLog, unguarded, withoutReplicas},
	{"address moves to a lagging replica", "1", moveAddress, unguarded, withoutReplicas},
	{"primary restarts from an older snapshot", "sentinels", restartFromOlderSnapshot, unguarded, guarded},
	{"primary crashes", "sentinels", crashPrimary, unguarded, guarded},
	{"primary is cut off", "sentinels", cutOffPrimary, unguarded, guarded},
	{"replicas leave the primary", "sentinels", abandonPrimary, withoutReplicas, withReplicas},
	{"failover without a pause", "sentinels", failOverUnpaused, unguarded, withReplicas},
	{"failover after a pause", "sentinels", pauseThenFailOver, nil, []string{implOurs}},
	{"shards crash", "cluster", crashShards, unguarded, withoutReplicas},
}

const incidentTTL = 4 * time.Second

func TestFailover(t *testing.T) {
	effort.Long(t, "chaos")
	// Allow only three runs at once. With more, the servers starve the clients of CPU, and holds
	// expire before they are used.
	running := make(chan struct{}, 3)
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for _, in := range incidents {
			for _, make := range slices.Concat(in.unsafe, in.safe) {
				t.Run(in.name+"/"+make, func(t *testing.T) {
					t.Parallel()
					running <- struct{}{}
					t.Cleanup(func() { <-running })
					if slices.Contains(in.safe, make) {
						in.wantNoViolations(t, f, make)
					} else {
						in.wantTwoHolders(t, f, make)
					}
				})
			}
		}
	})
}

func (in incident) wantNoViolations(t *testing.T, f redistest.Flavour, make string) {
	r := in.run(t, f, make, incidentTTL)
	for _, failure := range r.failures() {
		t.Error(failure)
	}
}

// wantTwoHolders fails the test unless the incident leads to two holders. It also tries longer
// TTLs, since on a slow machine all holds may end before the failover does.
func (in incident) wantTwoHolders(t *testing.T, f redistest.Flavour, make string) {
	for ttl := incidentTTL; ttl <= 4*incidentTTL; ttl *= 2 {
		if r := in.run(t, f, make, ttl); len(r.overlaps) > 0 {
			return
		}
	}
	t.Error("no two holders were found, so the safe runs of this incident show nothing")
}

// run causes the incident while most locks are held, and many have waiters.
func (in incident) run(t *testing.T, f redistest.Flavour, make string, ttl time.Duration) result {
	c := smallConfig(t, f)
	c.Make = make
	c.TTL = ttl
	c.Hold = 3 * ttl / 2
	c.Long = 0
	c.Workers = 8
	c.Keys = 16
	if err := c.setServers(in.servers); err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, c)
	for _, s := range w.clients {
		// No incident suspends a client, and a client that can be suspended runs more slowly.
		s.config.Sleeps = false
	}
	w.startClients()
	begun := time.Now()
	w.await("each client has had a lock", func() bool {
		return !slices.ContainsFunc(w.clients, func(s *clientSlot) bool { return w.resource.holdCountOfClient(s.number) == 0 })
	})

	s := &injection{Fault: in.name, Client: -1, From: w.clock.Now()}
	in.do(w)
	s.To = w.clock.Now()
	r := w.finish(begun, []*injection{s})
	t.Logf("TTL %v: %d acquisitions, %d beside another holder", ttl, r.granted, len(r.overlaps))
	return r
}

func (w *world) must(err error) {
	w.tb.Helper()
	if err != nil {
		w.tb.Fatal(err)
	}
}

// cutOffHalfOfClients holds back all messages between half of the clients and some nodes.
func (w *world) cutOffHalfOfClients(nodes []int) (heal func()) {
	set := func(on bool) {
		for _, s := range w.clients[:len(w.clients)/2] {
			for _, node := range nodes {
				s.proxies[node].BlackHole(on)
			}
		}
	}
	set(true)
	return func() { set(false) }
}

// hideDataLoss calls lose while half of the clients are cut off from all servers. Those clients
// can't learn of the loss from a renewal, so they rely on their lost locks for the whole TTL.
func (w *world) hideDataLoss(lose func()) {
	heal := w.cutOffHalfOfClients(w.nodesWithRole(anyRole))
	lose()
	time.Sleep(w.TTL)
	heal()
}

// waitUntilCopyIsStale sleeps until a copy of the data that was just made is out of date. The copy
// then lacks some current locks, and still has some locks that have ended.
func (w *world) waitUntilCopyIsStale() { time.Sleep(3 * w.TTL / 4) }

// makeReplicasLag disconnects replicas from their primaries. It gives the replicas wrong
// credentials, so that they can't reconnect.
func (w *world) makeReplicasLag(replicas ...*host) {
	for _, h := range replicas {
		w.must(h.do("config", "set", "masteruser", "nobody", "masterauth", "wrong"))
		w.must(h.do("client", "kill", "type", "master"))
	}
	w.waitUntilCopyIsStale()
}

func restartEmpty(w *world) {
	h := w.host(0)
	w.hideDataLoss(func() {
		h.Kill()
		w.must(h.wipe())
		h.Restart()
	})
}

func restartFromOlderLog(w *world) {
	h := w.host(0)
	w.must(h.copyData())
	w.waitUntilCopyIsStale()
	w.hideDataLoss(func() {
		h.Kill()
		w.must(h.restoreData())
		h.Restart()
	})
}

// moveAddress imitates the failover of a managed service: the address moves to a lagging replica.
func moveAddress(w *world) {
	w.must(w.spare.follow(w.host(0)))
	w.makeReplicasLag(w.spare)
	w.hideDataLoss(func() {
		w.host(0).Kill()
		w.must(w.spare.becomePrimary())
		w.swapWithSpare(0)
	})
}

// restartFromOlderSnapshot restarts the primary from an old snapshot before the sentinels notice,
// so the replicas copy the old data. Unlike an append-only file, a snapshot also restores the old
// replication ID.
func restartFromOlderSnapshot(w *world) {
	h := w.hostsWithRole(primary)[0]
	w.await("a snapshot is saved", func() bool { return h.do("save") == nil })
	w.waitUntilCopyIsStale()
	w.hideDataLoss(h.Restart)
}

// crashPrimary kills the primary and promotes a lagging replica, although the other replica has
// every write.
func crashPrimary(w *world) {
	old := w.hostsWithRole(primary)[0]
	lagging := w.hostsWithRole(replica)[0]
	w.must(lagging.do("config", "set", "replica-priority", 1))
	w.makeReplicasLag(lagging)
	w.hideDataLoss(func() {
		old.Kill()
		w.recordFailover(old.Server, w.promoteReplica().Server)
	})
}

// crashShards crashes two of the three shards, so that most locks are affected.
func crashShards(w *world) {
	old := w.hostsWithRole(primary)[:2]
	lagging := w.hostsWithRole(replica)[:2]
	w.makeReplicasLag(lagging...)
	w.hideDataLoss(func() {
		for i, next := range lagging {
			old[i].Kill()
			w.must(next.do("cluster", "failover", "takeover"))
			w.recordFailover(old[i].Server, next.Server)
		}
	})
}

// cutOffPrimary makes the links between the primary and its replicas go silent, and then replaces
// the primary.
func cutOffPrimary(w *world) {
	// The manual's limit is a successor that begins within 4 s of the silence.
	const silence = 5 * time.Second
	old := w.hostsWithRole(primary)[0]
	link, err := network.NewOpaque(old.Addr, w.Seed)
	w.must(err)
	defer link.Close()
	ip, port, _ := strings.Cut(link.Addr, ":")
	for _, h := range w.hostsWithRole(replica) {
		w.must(h.do("replicaof", ip, port))
	}
	w.awaitEach(replica, "a replica is linked", (*host).linked)
	w.replaceRunningPrimary(old, func() {
		link.BlackHole(true)
		time.Sleep(silence)
	})
}

// abandonPrimary closes the connections of the replicas, and then replaces the primary. That primary
// looks like one whose replicas an operator has removed.
func abandonPrimary(w *world) {
	old := w.hostsWithRole(primary)[0]
	w.replaceRunningPrimary(old, func() { w.must(old.do("client", "kill", "type", "replica")) })
}

// replaceRunningPrimary simulates a partition that lasts longer than a quarantine. During it, half of
// the clients reach only the old primary. The sentinels' links have no proxies that could be cut, so
// an ACL makes the old primary reject the commands for replication and demotion.
func (w *world) replaceRunningPrimary(old *host, cutOffReplicas func()) {
	heal := w.cutOffHalfOfClients(slices.Concat(w.nodesWithRole(replica), w.nodesWithRole(sentinel)))
	w.must(old.do("acl", "setuser", "default", "-psync", "-sync", "-replicaof", "-slaveof"))
	cutOffReplicas()
	next := w.promoteReplica()
	time.Sleep(w.quarantineTime() + 2*w.TTL)
	// With these rights a sentinel demotes the server and closes its connections, perhaps before the reply is sent.
	old.doUntilOK("acl", "setuser", "default", "+@all")
	heal()
	w.awaitDemotion(old, next)
}

func failOverUnpaused(w *world) {
	w.useDefaultFailoverTiming()
	w.failOverBySentinels()
}

// pauseThenFailOver pauses writes and then fails over, as the manual advises. It does not wait for
// the replicas to catch up, and lets the pause expire.
func pauseThenFailOver(w *world) {
	w.useDefaultFailoverTiming()
	w.must(w.hostsWithRole(primary)[0].do("CLIENT", "PAUSE", "20000", "WRITE"))
	w.failOverBySentinels()
}

// failOverBySentinels fails over with SENTINEL FAILOVER alone, and makes half of the clients learn
// of the new primary late. That delay also occurs in production: each client listens to a random
// sentinel, and the sentinel that leads the failover announces the new primary seconds after the
// other sentinels.
func (w *world) failOverBySentinels() {
	const late = 6 * time.Second
	old := w.hostsWithRole(primary)[0]
	heal := w.cutOffHalfOfClients(w.nodesWithRole(sentinel))
	next := w.promoteReplica()
	time.Sleep(late)
	heal()
	w.awaitDemotion(old, next)
}

// useDefaultFailoverTiming undoes the settings with which package redistest changes the pace of a
// failover.
func (w *world) useDefaultFailoverTiming() {
	for _, h := range w.hostsWithRole(sentinel) {
		w.must(h.do("sentinel", "debug", "publish-period", 2000, "info-period", 10_000))
		w.must(h.do("sentinel", "set", redistest.Watched, "down-after-milliseconds", 30_000))
	}
	for _, h := range slices.Concat(w.hostsWithRole(primary), w.hostsWithRole(replica)) {
		w.must(h.do("config", "set", "repl-diskless-sync-delay", 5))
	}
}

func (w *world) awaitDemotion(old, next *host) {
	w.await("the sentinels demote the old primary", func() bool { return old.replication("role") == "slave" })
	w.recordFailover(old.Server, next.Server)
}
