// Package guard quarantines a server of a quorum that may have lost locks which are still
// valid, because it restarted, was emptied or replaced, or its clock ran ahead. It knows
// nothing of leases.
//
// The guard costs no extra request. The script that a guarded server runs contains the run_id of
// its process. It is loaded only after the process has reported its run_id on the same connection,
// and is then called by its hash, which no other process knows. A marker, which is a value that
// clients store in the database, tells the script whether the process has lost its data.
package guard

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"golang.org/x/sync/singleflight"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// Config describes a server to its Guard.
type Config struct {
	// Watch is the method client.Client.Watch.
	Watch func(ctx context.Context, f func(*goredis.Tx) error, keys ...string) error

	// Server is the server's name, for the log.
	Server string

	Log     *slog.Logger
	MaxTTL  time.Duration // the longest term of this client's locks
	Durable bool          // the operator vouches that a restart loses nothing

	// Optional makes the guard log a warning instead of returning an error if the server denies the
	// guard's commands or is too old for them. The server is then used without quarantines.
	Optional bool

	// Scripts returns the texts of the scripts for one server process: for one lock, and for many.
	Scripts func(runID string) (one, many string)
}

// Guard decides whether one server is quarantined. It is safe for concurrent use.
type Guard struct {
	Config
	clocks      *quorumClocks
	identifying singleflight.Group // one check at a time
	quorumUsed  *atomic.Bool       // see WasUsed; all guards of a quorum share it

	mu      sync.Mutex
	current *Process // nil if the server is not identified

	// identityFirstUsedAt is when the result of the last identity check was first used, by a call
	// of Name. It is zero until then.
	identityFirstUsedAt time.Time

	stale       bool   // a call has failed since the last check
	reportedID  string // the run_id that was last returned to the quorum
	known       lastSeen
	intactSince time.Time // the server has kept all locks since this time on our clock
	clock       clockWatch
	skewedUntil time.Time // the end of the quarantine for a clock that ran ahead
	warned      bool      // the warning that the server is not guarded was logged
}

// Process identifies one run of a server, and the data that it has.
type Process struct {
	Marker string // the marker that the process should have in its data

	// Script is the hash of the script for this process. It is empty if the process can't be
	// guarded.
	Script string

	ManyScript string // the hash of its script for many locks

	runID      string // empty if the server has none
	generation string // the generation of the marker
}

// Unguarded reports whether the server process can't be guarded. Such a process is never
// quarantined, so the quorum counts all of its replies.
func (p *Process) Unguarded() bool { return p.Script == "" }

// New returns the guards of the servers of one quorum.
func New(servers []Config) []*Guard {
	clocks := newQuorumClocks(len(servers), servers[0].MaxTTL)
	used := new(atomic.Bool)
	var all []*Guard
	for _, c := range servers {
		all = append(all, &Guard{Config: c, clocks: clocks, quorumUsed: used})
	}
	return all
}

// Known returns the process that was last identified at the server's address, or nil if the server
// has to be identified.
func (g *Guard) Known() *Process {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current
}

// Identify finds out which server process answers at the address, writes the marker if needed, and
// loads the scripts. Concurrent calls share one check.
func (g *Guard) Identify(ctx context.Context) (*Process, error) {
	v, err, _ := g.identifying.Do("", func() (any, error) { return g.identify(context.WithoutCancel(ctx)) })
	if err != nil {
		return nil, err
	}
	return v.(*Process), nil
}

// Changed notes that p has been replaced by another process, or has other data.
func (g *Guard) Changed(p *Process) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == p {
		g.current = nil
	}
}

// Failed records that a call got no reply. It marks the cached identity as stale, since another
// server process may answer the next call.
func (g *Guard) Failed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stale = true
}

// Answered records a reply from p. It returns nil if the reply counts towards the quorum, and
// otherwise the reason. The parameter server is the server's time in the reply; sent and got are
// the local times of the request and the reply. Call Answered after the reply has arrived. If the
// server loses locks later, the guard notices a changed process or marker.
func (g *Guard) Answered(p *Process, server, sent, got time.Time) error {
	reconsider := g.watchClock(server, sent, got)
	g.mu.Lock()
	if g.current == p {
		g.known.serverTime = server
		g.known.localTime = sent
	}
	g.mu.Unlock()
	err := g.Quarantined(p, got)
	reconsider()
	if err == nil && !g.WasUsed() {
		g.quorumUsed.Store(true)
	}
	return err
}

// Quarantined returns a *quorum.UncountedError if p is quarantined.
func (g *Guard) Quarantined(p *Process, now time.Time) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch err := g.quarantineLocked(g.intactSince, now); {
	case err != nil:
		return err
	case g.current == nil || g.current.generation != p.generation || g.current.runID != p.runID,
		// The quorum has not checked this run ID yet, so two nodes might lead to the same server.
		g.reportedID != "" && g.reportedID != p.runID:
		return &quorum.UncountedError{Reason: quorum.Recovering}
	}
	return nil
}

// quarantineLocked returns a *quorum.UncountedError if the server is still quarantined, given that
// it has lost no locks since intactSince. Otherwise it returns nil.
func (g *Guard) quarantineLocked(intactSince, now time.Time) error {
	recovering := intactSince.Add(Quarantine(g.clocks.longestTTL())).Sub(now)
	ahead := g.skewedUntil.Sub(now)
	switch {
	case ahead > 0 && ahead > recovering:
		return &quorum.UncountedError{Reason: quorum.ClockAhead, Left: ahead}
	case recovering > 0:
		return &quorum.UncountedError{Reason: quorum.Recovering, Left: recovering}
	}
	return nil
}

// Clock returns how far the server's clock is ahead of this process's monotonic one, for
// quorum.Clock.
func (g *Guard) Clock() (ahead, within time.Duration, ok bool) {
	slack := backend.Drift(g.clocks.longestTTL()) / 2
	g.mu.Lock()
	defer g.mu.Unlock()
	c := &g.clock
	return (c.low + c.high) / 2, (c.high-c.low)/2 + slack, c.known
}

// identityCacheTTL is the time for which Fresh returns the result of a check.
const identityCacheTTL = time.Second

// Fresh returns the server process that the last identity check found, or nil if that result is
// stale. It becomes stale when a call fails, or identityCacheTTL after its first use.
//
// While a node is quarantined, a quorum asks for the node's identity with each lock. A cached
// answer is safe, because only replies from the process last passed to Name count. The result is
// cached even if the check's caller has given up; otherwise a slow server would never be
// identified.
func (g *Guard) Fresh() *Process {
	g.mu.Lock()
	defer g.mu.Unlock()
	expired := !g.identityFirstUsedAt.IsZero() && time.Since(g.identityFirstUsedAt) > identityCacheTTL
	if g.stale || expired {
		return nil
	}
	return g.current
}

// Name returns the run_id of p, which the quorum compares with the IDs of its other nodes. It also
// records the ID: replies from any other process don't count until that process is passed to Name.
func (g *Guard) Name(p *Process) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.reportedID = p.runID
	if g.identityFirstUsedAt.IsZero() {
		g.identityFirstUsedAt = time.Now()
	}
	return p.runID
}
