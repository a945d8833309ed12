package guard

import (
	crand "crypto/rand"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// MarkerKey is the key of the marker. It is part of the stored format, so all clients must agree on
// it. Like all side keys it contains a version and a NUL, but it belongs to no lock.
const MarkerKey = "distmutex:1:node\x00"

// marker is a value that guarded clients store in a database. It lets them notice when the data
// were lost, were replaced by older data, or belong to another server.
type marker struct {
	runID      string // the run_id of the server process into which the marker was written
	replID     string // the server's replication ID, which changes at a promotion
	generation string // random, and new whenever locks may have been lost

	// serverTime is when the generation began, by the server's clock. It is zero if the server has
	// never lost locks.
	serverTime time.Time

	clientTime time.Time     // the same moment by the clock of the client that began the generation
	maxTTL     time.Duration // the largest MaxTTL of all clients that have used this data
}

// newGeneration returns a marker for a server that may have lost locks at the given time, by the
// server's clock and by the client's. Zero times mean that it has lost none.
func (s snapshot) newGeneration(server, client time.Time) marker {
	return marker{runID: s.runID, replID: s.replID, generation: crand.Text(), serverTime: server, clientTime: client}
}

func (m marker) String() string {
	return strings.Join([]string{
		m.runID, m.replID, m.generation, formatMicros(m.serverTime), formatMicros(m.clientTime), strconv.FormatInt(m.maxTTL.Milliseconds(), 10),
	}, " ")
}

// parseMarker parses a marker. It returns the zero marker, which matches no server, if the text is
// malformed or has a MaxTTL that no client can have.
func parseMarker(text string) marker {
	f := strings.Fields(text)
	if len(f) != 6 {
		return marker{}
	}
	var n [3]int64
	for i := range n {
		var err error
		n[i], err = strconv.ParseInt(f[3+i], 10, 64)
		if err != nil || n[i] < 0 {
			return marker{}
		}
	}
	if n[2] > backend.MaxTTL.Milliseconds() {
		return marker{}
	}
	return marker{
		runID: f[0], replID: f[1], generation: f[2],
		serverTime: timeFromMicros(n[0]), clientTime: timeFromMicros(n[1]), maxTTL: time.Duration(n[2]) * time.Millisecond,
	}
}

func formatMicros(t time.Time) string {
	if t.IsZero() {
		return "0"
	}
	return strconv.FormatInt(t.UnixMicro(), 10)
}

func timeFromMicros(us int64) time.Time {
	if us == 0 {
		return time.Time{}
	}
	return time.UnixMicro(us)
}
