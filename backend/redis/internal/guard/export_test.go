package guard

import (
	"log/slog"
	"slices"
	"time"
)

// KeepsScripts returns an error if info describes a server that may keep scripts over a restart.
func KeepsScripts(info string) error { return Info(info).checkVersion() }

// Group is the guards of one quorum, without servers.
type Group struct{ all []*Guard }

func NewGroup(servers int, maxTTL time.Duration) Group {
	return Group{New(slices.Repeat([]Config{{MaxTTL: maxTTL, Log: slog.Default()}}, servers))}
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
	Uptime        time.Duration
	Server, Local time.Time
	Marker        string
}

// Judge returns the marker that a server should have, and its remaining quarantine. serverTime and
// localTime say when the client last saw the given generation, by the server's clock and by its
// own.
func Judge(s Snapshot, generation string, serverTime, localTime time.Time, maxTTL time.Duration) (m string, left time.Duration) {
	got, intact := snapshot{
		runID: s.RunID, replID: s.ReplID, promoted: s.Promoted, durable: s.Durable, uptime: s.Uptime,
		serverTime: s.Server, localTime: s.Local, markerText: s.Marker, marker: parseMarker(s.Marker),
	}.judge(lastSeen{generation, serverTime, localTime}, maxTTL)
	return got.String(), max(0, Quarantine(got.maxTTL)-intact)
}

// MarkerText returns a marker as it is stored on a server.
func MarkerText(runID, replID, generation string, server, client time.Time, maxTTL time.Duration) string {
	return marker{runID, replID, generation, server, client, maxTTL}.String()
}

// GenerationOf returns a marker's generation, which is new whenever locks may have been lost.
func GenerationOf(m string) string { return parseMarker(m).generation }

// ClockWatch follows a server's clock.
type ClockWatch struct{ w clockWatch }

// Observe records that the server's clock is ahead of ours by at least low and at most high. It
// reports whether the clock has gained time since the earlier replies.
func (w *ClockWatch) Observe(low, high time.Duration, now time.Time, length time.Duration) bool {
	return w.w.observe(low, high, now, length) > 0
}

// ReadInfo returns what the guard reads from a reply to INFO.
func ReadInfo(info string) (runID string, uptime time.Duration, promoted bool, unfitness error) {
	s := snapshotOf(Info(info), false)
	return s.runID, s.uptime, s.promoted, Info(info).Unfit()
}

// ReadMarker parses a marker and formats it again.
func ReadMarker(text string) (again string, maxTTL time.Duration) {
	m := parseMarker(text)
	return m.String(), m.maxTTL
}

// NewCheckedGuard returns a Guard that has just finished a check of its server.
func NewCheckedGuard() *Guard {
	g := NewGroup(1, time.Second).all[0]
	g.storeCheckResult(snapshot{}, marker{}, 0, &Process{})
	return g
}

// PeekAtUnmarked returns Peek's answer for a server without a marker, after another node has
// reported the given MaxTTL.
func (f Group) PeekAtUnmarked(uptime, reported time.Duration) error {
	g, now := f.all[0], time.Now()
	g.clocks.raiseMaxTTL(reported)
	return g.quarantineOf(snapshot{runID: "run", uptime: uptime, serverTime: now, localTime: now}, now)
}
