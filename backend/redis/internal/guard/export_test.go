package guard

import (
	"log/slog"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// Group is the guards of one quorum, without servers.
type Group struct{ all []*Node }

func NewGroup(servers int, maxTTL time.Duration) Group {
	return Group{NewNodes(slices.Repeat([]Config{{Client: new(client.Client), MaxTTL: maxTTL, Log: slog.Default()}}, servers))}
}

// See records a reply from a server whose clock is ahead of ours by the given time.
func (f Group) See(server int, ahead time.Duration) {
	now := time.Now()
	f.all[server].watchClock(now.Add(ahead), now, now)()
}

// Ahead lists the servers that are quarantined because their clocks ran ahead.
func (f Group) Ahead() (servers []int) {
	for i, g := range f.all {
		if time.Now().Before(g.skewedUntil) {
			servers = append(servers, i)
		}
	}
	return servers
}

// Snapshot is the state of a server at one check.
type Snapshot struct {
	RunID, ReplID string
	Promoted      bool
	Durable       bool
	Info          string // says only whether the server was flushed
	Uptime        time.Duration
	Server, Local time.Time
	Record        string
}

// Judge returns the record that a server should have, and its remaining quarantine. serverTime and
// localTime say when the client last saw the given generation, by the server's clock and by its
// own.
func Judge(s Snapshot, generation string, serverTime, localTime time.Time, maxTTL time.Duration) (m string, left time.Duration) {
	state := snapshot{
		runID: s.RunID, replID: s.ReplID, promoted: s.Promoted, writesAOF: s.Durable, uptime: s.Uptime,
		serverTime: s.Server, localTime: s.Local, text: s.Record, record: parseRecord(s.Record),
		flushed: snapshotOf(Info(s.Info), 0).flushed,
	}
	known := lastSeen{record: record{generation: generation}, seenAt: serverTime, seenAtLocal: localTime}
	got := state.judgeNode(viewpoint{maxTTL: maxTTL, ttl: maxTTL, durable: true, known: known})
	return got.String(), max(0, QuarantineLength(got.maxTTL)-state.intactFor(got, known))
}

// RecordText returns a record as it is stored on a server.
func RecordText(runID, replID, generation string, server, local time.Time, maxTTL time.Duration) string {
	return record{runID: runID, replID: replID, generation: generation, serverTime: server, clientTime: local, maxTTL: maxTTL}.String()
}

// GenerationOf returns a record's generation, which is new whenever locks may have been lost.
func GenerationOf(m string) string { return parseRecord(m).generation }

// ClockWatch follows a server's clock.
type ClockWatch struct{ w clockWatch }

// Observe records that the server's clock is ahead of ours by at least low and at most high. It
// reports whether the clock has gained time since the earlier replies.
func (w *ClockWatch) Observe(low, high time.Duration, now time.Time, length time.Duration) bool {
	return w.w.observe(low, high, now, length) > 0
}

// ReadInfo returns what the guard reads from a reply to INFO.
func ReadInfo(info string) (uptime time.Duration, promoted bool, unfitness error) {
	s := snapshotOf(Info(info), 0)
	return s.uptime, s.promoted, Info(info).Unfit()
}

// ReadRecord parses a record and formats it again.
func ReadRecord(text string) (again string, maxTTL time.Duration) {
	m := parseRecord(text)
	return m.String(), m.maxTTL
}

// NewCheckedGuard returns a Node that has just identified its server as "run", and can't reach it.
func NewCheckedGuard(c *client.Client) *Node {
	g := NewNodes([]Config{{Client: c, MaxTTL: time.Second}})[0]
	g.accept(snapshot{runID: "run"}, lastSeen{})
	return g
}

// PeekWithoutRecord returns Peek's answer for a server without a record, after another node has
// reported the given MaxTTL.
func (f Group) PeekWithoutRecord(uptime, reported time.Duration, flushed bool) error {
	g, now := f.all[0], time.Now()
	raise(&g.clocks.maxTTL, reported)
	return g.quarantineOf(snapshot{runID: "run", uptime: uptime, flushed: flushed, serverTime: now, localTime: now}, now)
}
