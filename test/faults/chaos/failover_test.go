package main

import (
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// incident is something that happens to a primary under load.
type incident struct {
	name    string
	servers string // a value of the flag -nodes
	do      func(*world)
	unsafe  []string // the makes that must show two holders; they prove that the incident does harm
	safe    []string // the makes that must keep all laws
}

var incidents = []incident{
	{"server restarts empty", "1", restartEmpty, []string{implOurs}, []string{implQuarantine}},
	{"server restarts from an older log", "1", restartFromOlderLog, []string{implOurs}, []string{implQuarantine}},
	{"address moves to a lagging replica", "1", moveAddress, []string{implOurs}, []string{implQuarantine}},
	{"primary restarts from an older snapshot", "sentinels", restartFromOlderSnapshot, []string{implOurs}, []string{implQuarantine, implReplicas}},
	{"primary crashes", "sentinels", crashPrimary, []string{implOurs}, []string{implQuarantine, implReplicas}},
	{"primary is cut off", "sentinels", cutOffPrimary, []string{implOurs, implQuarantine}, []string{implReplicas}},
	{"failover without a pause", "sentinels", failOverUnpaused, []string{implOurs}, []string{implReplicas}},
	{"failover after a pause", "sentinels", pauseThenFailOver, nil, []string{implOurs}},
	{"shards crash", "cluster", crashShards, []string{implOurs}, []string{implQuarantine}},
}

const incidentTTL = 4 * time.Second

func TestFailover(t *testing.T) {
	effort.Long(t, "chaos")
	running := make(chan struct{}, 3) // with more, the servers starve the clients, and holds expire unused
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for _, in := range incidents {
			for _, make := range slices.Concat(in.unsafe, in.safe) {
				t.Run(in.name+"/"+make, func(t *testing.T) {
					t.Parallel()
					running <- struct{}{}
					t.Cleanup(func() { <-running })
					if slices.Contains(in.safe, make) {
						in.wantLaws(t, f, make)
					} else {
						in.wantTwoHolders(t, f, make)
					}
				})
			}
		}
	})
}

func (in incident) wantLaws(t *testing.T, f redistest.Flavour, make string) {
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
		s.config.Sleeps = false // no incident needs it, and it slows the client down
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

// hideDataLoss hides a loss of data from half of the clients. No renewal tells them, so they rely
// on their locks for the whole term.
func (w *world) hideDataLoss(lose func()) {
	heal := w.cutOffHalfOfClients(w.nodesWithRole(anyRole))
	lose()
	time.Sleep(w.TTL)
	heal()
}

// waitUntilStale lets a copy of the data become stale: it lacks some locks, and has others that
// have ended.
func (w *world) waitUntilStale() { time.Sleep(3 * w.TTL / 4) }

// makeReplicasLag disconnects replicas from their primaries, by a login that fails.
func (w *world) makeReplicasLag(replicas ...*host) {
	for _, h := range replicas {
		w.must(h.do("config", "set", "masteruser", "nobody", "masterauth", "wrong"))
		w.must(h.do("client", "kill", "type", "master"))
	}
	w.waitUntilStale()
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
	w.waitUntilStale()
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

// restartFromOlderSnapshot restarts the primary before the sentinels notice, so the replicas copy
// its older data. Unlike a log, a snapshot has the old replication ID.
func restartFromOlderSnapshot(w *world) {
	h := w.hostsWithRole(primary)[0]
	w.await("a snapshot is saved", func() bool { return h.do("save") == nil })
	w.waitUntilStale()
	w.hideDataLoss(h.Restart)
}

// crashPrimary promotes a lagging replica, although the other one has confirmed every write.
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

// cutOffPrimary leaves half of the clients alone with the old primary, for longer than a
// quarantine. The servers have no proxies between them, so the primary refuses its replicas and its
// demotion instead.
func cutOffPrimary(w *world) {
	old := w.hostsWithRole(primary)[0]
	heal := w.cutOffHalfOfClients(slices.Concat(w.nodesWithRole(replica), w.nodesWithRole(sentinel)))
	w.must(old.do("acl", "setuser", "default", "-psync", "-sync", "-replicaof", "-slaveof"))
	w.must(old.do("client", "kill", "type", "replica"))
	next := w.promoteReplica()
	time.Sleep(w.quarantineTime() + 2*w.TTL)
	w.must(old.do("acl", "setuser", "default", "+@all"))
	heal()
	w.awaitDemotion(old, next)
}

func failOverUnpaused(w *world) {
	w.useDefaultFailoverTiming()
	w.failOverBySentinels()
}

// pauseThenFailOver is the manual's procedure. The operator waits for no replica, and leaves the
// pause to run out.
func pauseThenFailOver(w *world) {
	w.useDefaultFailoverTiming()
	w.must(w.hostsWithRole(primary)[0].do("CLIENT", "PAUSE", "20000", "WRITE"))
	w.failOverBySentinels()
}

// failOverBySentinels sends SENTINEL FAILOVER and nothing else. The leading sentinel tells its
// clients seconds after the others do. A client picks its sentinel by chance, so half of them are
// made late here.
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
