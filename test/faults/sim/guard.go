package sim

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend/quorum"
)

// quarantineEnds returns when the node's quarantine ends, or zero if it is not quarantined. n.mu is
// held.
func (n *node) quarantineEnds() time.Duration {
	until := n.dataLostAt + quarantineTime
	if n.w.plan.Wild == Forgetful || n.w.now() >= until {
		return 0
	}
	return until
}

// Quarantined implements quorum.Guard. As with Identity, all calls that are made at the same
// simulated time share one message.
func (d *driver) Quarantined(ctx context.Context) error {
	sent := d.w.now()
	_, err, _ := d.quarantineCalls.Do(sent.String(), func() (any, error) {
		r, _, err := d.roundTrip(ctx, opGuard, noOwner, func() reply {
			r := reply{clock: d.n.clock(), quarantineEnd: d.n.quarantineEnds()}
			if r.quarantineEnd > 0 {
				r.status = statusQuarantined
			}
			return r
		})
		if err != nil {
			return nil, err
		}
		return nil, d.checkQuarantine(r, sent)
	})
	return err
}

// checkQuarantine records the node's clock reading from a reply. It returns an error if the node is
// quarantined, or if its clock has run ahead.
func (d *driver) checkQuarantine(r reply, sent time.Duration) error {
	ranAhead := d.observeClock(r, sent)
	switch {
	case r.quarantineEnd > 0:
		return &quorum.UncountedError{Reason: quorum.Recovering, Left: max(0, r.quarantineEnd-d.w.now())}
	case ranAhead:
		return &quorum.UncountedError{Reason: quorum.ClockAhead}
	}
	return nil
}
