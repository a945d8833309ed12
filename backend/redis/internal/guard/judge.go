package guard

import (
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	// allowedSkew is the largest tolerated difference between the clocks of two machines.
	allowedSkew = time.Second

	// maxMarkerWriteDelay is the longest time that writing a new marker may take. Other clients
	// still see the previous marker meanwhile, so the new marker's timestamp may be that much
	// before their last reply.
	maxMarkerWriteDelay = time.Second

	// maxMarkerAge is the age of a marker whose server has never lost locks. It is longer than any
	// lock lasts.
	maxMarkerAge = 1000 * backend.MaxTTL
)

// Quarantine is the time for which a server does not count after it may have lost locks: until the
// longest lease has ended by all clocks, drift and rounding included.
func Quarantine(maxTTL time.Duration) time.Duration {
	return maxTTL + backend.Drift(maxTTL) + time.Second + allowedSkew
}

// snapshot is the state of a server at one check.
type snapshot struct {
	unguardableReason string // why the server can't be guarded; empty if it can
	runID, replID     string
	promoted          bool // the server was a replica before it got this replication ID
	durable           bool // Options.Durable is set, and the server has an append-only file
	hasKeys           bool // some database has a key
	uptime            time.Duration
	serverTime        time.Time
	localTime         time.Time // read before serverTime
	markerText        string    // the marker as it is stored; empty if there is none
	marker            marker
}

func snapshotOf(info Info, durable bool) snapshot {
	s := snapshot{runID: info.Field("run_id"), replID: info.Field("master_replid")}
	if s.runID == "" {
		s.unguardableReason = "it has no run_id"
	}
	seconds, _ := strconv.ParseInt(info.Field("uptime_in_seconds"), 10, 64)
	// The uptime may be negative after a step of the server's clock.
	s.uptime = time.Duration(min(seconds, 1<<32)) * time.Second
	s.promoted = strings.Trim(info.Field("master_replid2"), "0") != ""
	s.hasKeys = strings.Contains(string(info), ":keys=")
	s.durable = durable && info.Field("aof_enabled") == "1"
	return s
}

// lastSeen is this process's memory of a server.
type lastSeen struct {
	generation string    // the last marker's generation; empty if none was seen
	serverTime time.Time // when that marker was last seen, by the server's clock
	localTime  time.Time // the same moment by our clock
}

// judge decides whether the server may have lost data since the client last saw it. It returns the
// marker to store there, and for how long the server has kept all its locks.
func (s snapshot) judge(known lastSeen, maxTTL time.Duration) (m marker, intact time.Duration) {
	m = s.marker
	maxTTL = max(maxTTL, m.maxTTL)
	older := m.generation != known.generation && known.generation != "" && m.serverTime.Add(maxMarkerWriteDelay).Before(known.serverTime)
	switch {
	case s.markerText == "" && known.generation == "" && s.hasLongUptime(maxTTL):
		// The server was never used and has been up for long, so it needs no quarantine. If this
		// client has seen a marker there, it does not trust the uptime: a step of the clock changes
		// it, and a server that is emptied keeps it.
		m = s.newGeneration(time.Time{}, time.Time{})
	case !s.hasSameData():
		// The server was restarted, emptied or promoted, so the quarantine begins now.
		m = s.newGeneration(s.serverTime, s.localTime)
	case older && s.ageAtMost(m) > s.localTime.Sub(known.localTime)+maxMarkerWriteDelay:
		// The server was restored from an older copy of its data, so the quarantine begins now. The
		// age check excludes a marker that only seems older because the server's clock was set
		// back. Without that check, each returning client would begin a new quarantine.
		m = s.newGeneration(s.serverTime, s.localTime)
	}
	m.runID = s.runID
	m.replID = s.replID
	m.maxTTL = maxTTL
	if older {
		return m, 0 // assume a loss just now, which is safe however the clocks were set
	}
	return m, s.age(m)
}

// hasSameData reports whether the server still has the data into which the marker was written. That
// needs the same server process or, with Options.Durable, a restart of it. A new replication ID
// counts only after a promotion, since the ID also changes when the first replica connects or the
// last one disconnects.
func (s snapshot) hasSameData() bool {
	samePrimary := s.marker.replID == s.replID || !s.promoted
	survived := s.marker.runID == s.runID || s.durable
	return s.marker.generation != "" && samePrimary && survived
}

// hasLongUptime reports whether the server has run for longer than any lock lasts. Its uptime is a
// difference of two readings of its clock in whole seconds, so that clock has to be right, and
// the uptime may be up to two seconds too long.
func (s snapshot) hasLongUptime(maxTTL time.Duration) bool {
	return s.uptime >= Quarantine(maxTTL)+2*time.Second && s.serverTime.Sub(s.localTime).Abs() <= 5*allowedSkew
}

// age returns the marker's age by whichever clock gives the smaller result.
func (s snapshot) age(m marker) time.Duration {
	if m.serverTime.IsZero() {
		return maxMarkerAge
	}
	return max(0, min(s.serverTime.Sub(m.serverTime), s.localTime.Round(0).Sub(m.clientTime)))
}

// ageAtMost returns the marker's age by whichever clock gives the larger result.
func (s snapshot) ageAtMost(m marker) time.Duration {
	return max(s.serverTime.Sub(m.serverTime), s.localTime.Round(0).Sub(m.clientTime))
}
