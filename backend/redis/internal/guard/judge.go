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

	// maxMarkerWriteDelay is the longest time that writing a new marker may take. Until the write
	// arrives, other clients still see the old marker. So a new marker's timestamp may be up to
	// this much earlier than the time at which a client last saw the old marker.
	maxMarkerWriteDelay = time.Second

	// neverLostAge is the age given to the marker of a server that has never lost locks. It exceeds
	// the term of any lock.
	neverLostAge = 1000 * backend.MaxTTL
)

// Quarantine returns how long a quorum ignores a server that may have lost locks. That is long
// enough for the longest lease to end by all clocks, allowing for drift and rounding.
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

// lastSeen records which marker this client last saw on a server, and when.
type lastSeen struct {
	generation string    // the last marker's generation; empty if none was seen
	serverTime time.Time // when the client last saw the marker, by the server's clock
	localTime  time.Time // when the client last saw the marker, by its own clock
}

// judge decides whether the server may have lost data since the client last saw it. It returns the
// server's next marker, and for how long the server has kept all its locks. maxTTL is the longest
// that this client or any node knows, since an emptied server has forgotten its own.
func (s snapshot) judge(known lastSeen, maxTTL time.Duration) (m marker, intact time.Duration) {
	m = s.marker
	maxTTL = max(maxTTL, m.maxTTL)
	older := m.generation != known.generation && known.generation != "" && m.serverTime.Add(maxMarkerWriteDelay).Before(known.serverTime)
	switch {
	case s.markerText == "" && known.generation == "" && s.hasLongUptime(maxTTL):
		// The server was never used and has been up for long, so it needs no quarantine.
		//
		// This case excludes a server on which the client has seen a marker, because the uptime is
		// weak evidence: a step of the clock changes the uptime, and emptying the server does not
		// reset it.
		m = s.newGeneration(time.Time{}, time.Time{})
	case !s.hasSameData():
		// The server was restarted, emptied or promoted, so the quarantine begins now.
		m = s.newGeneration(s.serverTime, s.localTime)
	case older && s.ageAtMost(m) > s.localTime.Sub(known.localTime)+maxMarkerWriteDelay:
		// The server was restored from an older copy of its data, so start a new quarantine.
		//
		// The age check skips this case if the marker only seems older because the server's clock
		// was set back. Otherwise each returning client would start another quarantine.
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

// hasSameData reports whether the server still has the data into which the marker was written. The
// server must be the same process or, with Options.Durable, a restart of it. A new replication ID
// indicates other data only if the server was promoted, since the ID also changes when the first
// replica connects or the last one disconnects.
func (s snapshot) hasSameData() bool {
	samePrimary := s.marker.replID == s.replID || !s.promoted
	survived := s.marker.runID == s.runID || s.durable
	return s.marker.generation != "" && samePrimary && survived
}

// hasLongUptime reports whether the server has run for longer than any lock lasts. The server
// computes its uptime from two readings of its clock, in whole seconds. So hasLongUptime requires
// that clock to be close to ours, and allows for an uptime that is up to two seconds too long.
func (s snapshot) hasLongUptime(maxTTL time.Duration) bool {
	return s.uptime >= Quarantine(maxTTL)+2*time.Second && s.serverTime.Sub(s.localTime).Abs() <= 5*allowedSkew
}

// age returns the marker's age by whichever clock gives the smaller result.
func (s snapshot) age(m marker) time.Duration {
	if m.serverTime.IsZero() {
		return neverLostAge
	}
	return max(0, min(s.serverTime.Sub(m.serverTime), s.localTime.Round(0).Sub(m.clientTime)))
}

// ageAtMost returns the marker's age by whichever clock gives the larger result.
func (s snapshot) ageAtMost(m marker) time.Duration {
	return max(s.serverTime.Sub(m.serverTime), s.localTime.Round(0).Sub(m.clientTime))
}
