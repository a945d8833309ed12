package quorum

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// promise is the term of a node's grant or renewal that the quorum has counted toward a majority.
// During that term the node can't help a rival to a majority: either it still has the lease, or it
// has lost the lease and is quarantined.
//
// Merely having the lease is not a promise. The node may have forgotten a grant on which a rival
// still relies, and then received this lease through a repair.
type promise struct {
	start, until time.Time
}

// promiseOf returns the period for which a node's grant is valid. The granted lease may have a
// shorter TTL or an earlier Start than the requested lease.
func promiseOf(want, got backend.Lease) promise {
	if got.Start.IsZero() || got.Start.After(want.Start) {
		got.Start = want.Start
	}
	return promise{got.Start, got.Until()}
}

// isValidAt reports whether the promise has not yet expired. Time during which this machine was
// suspended counts as elapsed, since the node's clock kept running.
func (p promise) isValidAt(now time.Time) bool {
	return now.Before(p.until) && clock.SuspendedBetween(p.start, now) < p.until.Sub(now)
}

// checkRenewal returns nil if the node's successful renewal counts toward a majority, and otherwise
// why not. The renewal counts if the node's promise has not expired, or if it is not quarantined.
func (nr nodeRequest) checkRenewal(ctx context.Context, c *call, held backend.Lease) error {
	if !c.ownerStateOn(nr.index).promise.isValidAt(time.Now()) {
		if err := nr.checkQuarantine(ctx); err != nil {
			return err
		}
	}
	c.notePromise(nr.index, promise{held.Start, held.Until()})
	return nil
}

// checkQuarantine returns nil if the node is not quarantined. Until the recorded end of a
// quarantine, it returns the recorded error without asking the node. Otherwise every renewal of
// every lock would send an extra request.
func (nr nodeRequest) checkQuarantine(ctx context.Context) error {
	ends, why := nr.health.lastQuarantine()
	if why != nil && (nr.guard == nil || time.Now().Before(ends)) {
		return nr.wrap(why)
	}
	if nr.guard == nil {
		// Without a Guard, checkNoLeaseLost only compares clocks.
		return nr.wrap(nr.checkNoLeaseLost(ctx))
	}
	err := nr.run(ctx, nr.checkNoLeaseLost)
	if isQuarantined(err) {
		nr.setQuarantine(err)
	}
	return err
}
