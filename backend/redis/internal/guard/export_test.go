package guard

import (
	"log/slog"
	"slices"
	"time"
)

// KeepsScripts is the error of a server that may keep scripts over a restart.
func KeepsScripts(info string) error { return Info(info).checkVersion() }

// Group is the guards of one quorum, without servers.
type Group struct{ all []*Guard }

func NewGroup(servers int, maxTTL time.Duration) Group {
	return Group{New(slices.Repeat([]Config{{MaxTTL: maxTTL, Log: slog.Default()}}, servers))}
}

// See is an answer of a server, whose clock is ahead of ours.
func (f Group) See(server int, ahead time.Duration) {
	now := time.Now()
	f.all[server].watchClock(now.Add(ahead), now, now)()
}

// Ahead lists the servers that do not count for their clocks.
func (f Group) Ahead() (servers []int) {
	for i, g := range f.all {
		if time.Now().Before(g.skewedUntil) {
			servers = append(servers, i)
		}
	}
	return servers
}

// Snapshot is what one look at a server shows.
type Snapshot struct {
	RunID, ReplID string
	Promoted      bool
	Durable       bool
	Uptime        time.Duration
	Server, Local time.Time
	Marker        string
}

// Judge is the marker that a server gets, and for how long it does not count,
// when it is seen by a process that saw birth last at seen, which was local by its
// own clock.
func Judge(s Snapshot, generation string, seen, local time.Time, maxTTL time.Duration) (m string, left time.Duration) {
	got, intact := snapshot{
		runID: s.RunID, replID: s.ReplID, promoted: s.Promoted, durable: s.Durable, uptime: s.Uptime,
		serverTime: s.Server, localTime: s.Local, markerText: s.Marker, marker: parseMarker(s.Marker),
	}.judge(lastSeen{generation, seen, local}, maxTTL)
	return got.String(), max(0, Quarantine(got.maxTTL)-intact)
}

// MarkerText is a marker as it is stored on a server.
func MarkerText(runID, replID, generation string, server, client time.Time, maxTTL time.Duration) string {
	return marker{runID, replID, generation, server, client, maxTTL}.String()
}

// GenerationOf is drawn anew whenever something may have been forgotten.
func GenerationOf(m string) string { return parseMarker(m).generation }

// ClockWatch follows a server's clock.
type ClockWatch struct{ w clockWatch }

// Observe says whether the server's clock, which was ahead by between low and
// high, ran ahead since the last answers.
func (w *ClockWatch) Observe(low, high time.Duration, now time.Time, length time.Duration) bool {
	return w.w.observe(low, high, now, length) > 0
}

// ReadInfo is what INFO says of a server.
func ReadInfo(info string) (runID string, uptime time.Duration, promoted bool, unfitness error) {
	s := snapshotOf(Info(info), false)
	return s.runID, s.uptime, s.promoted, Info(info).Unfit()
}

// ReadMarker reads a marker and writes it again.
func ReadMarker(text string) (again string, maxTTL time.Duration) {
	m := parseMarker(text)
	return m.String(), m.maxTTL
}

// NewCheckedGuard returns a Guard whose look at its server has just ended.
func NewCheckedGuard() *Guard {
	g := NewGroup(1, time.Second).all[0]
	g.adopt(snapshot{}, marker{}, 0, &Process{})
	return g
}
