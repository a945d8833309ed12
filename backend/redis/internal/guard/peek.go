package guard

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// Peek returns a *quorum.UncountedError if the server may have lost a lock that is still valid.
// Unlike Identify it writes nothing, and so begins no quarantine.
func (g *Guard) Peek(ctx context.Context) error {
	_, err := g.onConn(ctx, func(conn *goredis.Tx) error {
		s, err := g.snapshot(ctx, conn)
		if err != nil || s.unguardableReason != "" {
			return err
		}
		return g.quarantineOf(s, time.Now())
	})
	return err
}

func (g *Guard) quarantineOf(s snapshot, now time.Time) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	m, intact := s.judge(g.known, g.clocks.longestTTL())
	g.noteUse(s, g.known)
	g.clocks.raiseMaxTTL(m.maxTTL)
	since := g.intactSince
	switch {
	case s.marker.runID != s.runID && g.reportedID != s.runID && s.hasLongUptime(m.maxTTL):
		// Ignore a restart so old that all lost locks have expired. Peek would otherwise report a
		// quarantine that might never end, since only an Acquire starts its countdown.
	case m.generation != g.known.generation && now.Add(-intact).After(since):
		since = now.Add(-intact)
	}
	return g.quarantineLocked(since, now)
}
