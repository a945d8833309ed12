package doctor

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
)

// checkClusterOrSentinels says what a failover does to the locks of a cluster, or of a primary
// behind sentinels.
func checkClusterOrSentinels(ctx context.Context, o *redis.Options, address string) []Finding {
	b, err := OpenRedisToLook(ctx, *o, address)
	if err != nil {
		return nil // the caller reports this error when it opens the backend
	}
	defer b.Close(ctx)
	d, err := b.(*redis.Backend).Deployment(ctx)
	if err != nil {
		return nil // TryLocks reports the error
	}
	n := serverFindings{name: hostOf(address)}
	n.checkFailover(d)
	return n.findings
}

// checkFailover adds findings about the failovers of a guarded deployment: what the guard does, which
// risks remain, and which settings remove them.
func (n *serverFindings) checkFailover(d redis.Deployment) {
	if d.Quarantine == 0 {
		n.add(Healthy, "pauses new locks for a TTL after a restart or a failover, until forgotten locks have expired; parked locks can still be lost")
	} else {
		n.add(Healthy, "grants no lock for %v after a restart or a failover, if every client has quarantine=true; parked locks can still be lost",
			d.Quarantine.Round(time.Second))
	}
	const cutOff = "can grant a lock twice while a replaced primary still takes writes"
	switch {
	case d.Cluster:
		n.add(AtRisk, "%s, or if a slot leaves a primary in quarantine: check fencing tokens", cutOff)
	case d.Online < d.Replicas:
		n.addBlocking(Broken, "has %d replicas online, and each lock needs %d: start them", d.Online, d.Replicas)
	case d.Replicas > 0 && d.Online == d.Replicas:
		n.add(AtRisk, "loses all holds if any one server fails: add a replica")
	case d.Replicas > 0:
		n.add(Healthy, "has each lock confirmed by %d of %d replicas, so it grants none when it is cut off", d.Replicas, d.Online)
	case d.Online > 1:
		n.add(AtRisk, "%s: add replicas=%d to the URL, which costs a round trip to them", cutOff, (d.Online+1)/2)
	case d.Online > 0:
		n.add(AtRisk, "%s: add a second replica and replicas=1, or check fencing tokens", cutOff)
	}
}
