package guard_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// No value at the record's key can end the quarantine early, except a record that was written for
// this same server process.
func FuzzNodeRecord(f *testing.F) {
	server := time.UnixMicro(1_795_000_000_000_000)
	old := server.Add(-time.Hour)
	for _, s := range []string{
		"", " ", "r p b 0 0 30000", guard.RecordText("r", "p", "b", old, old, 30*time.Second), guard.RecordText("r", "p", "b", server, server, 30*time.Second),
		guard.RecordText("x", "p", "b", old, old, time.Second), "r p b -1 0 30000", "r p b 0 0 -1", "r p b 0 0 9223372036854", "r p b 0 0 9223372036855",
		"r p b 0 0 18446744073710", "r p b 1 1 9223372036854775807", "r p b 9223372036854775807 1 1", "r p b 0 0 0", "r p b 0 0 1 1", "r  p\tb\n0 0 1",
		"r p b 00 0 86400000", "r p b 0 0 86400001", "\x00 \xff b 0 0 1", "r p b 1e9 0 1",
	} {
		f.Add(s, "")
		f.Add(s, "b")
	}
	f.Fuzz(func(t *testing.T, text, known string) {
		again, maxTTL := guard.ReadRecord(text)
		if twice, _ := guard.ReadRecord(again); twice != again && again != "   0 0 0" {
			t.Errorf("%q is read as %q, and that as %q", text, again, twice)
		}
		if maxTTL < 0 || maxTTL > backend.MaxTTL {
			t.Errorf("%q has a MaxTTL of %v", text, maxTTL)
		}
		s := guard.Snapshot{RunID: "r", ReplID: "p", Server: server, Local: server, Record: text}
		m, left := guard.Judge(s, known, old, old, 30*time.Second)
		fields := strings.Fields(text)
		own := len(fields) >= 6 && fields[0] == "r"
		if own {
			for _, n := range fields[3:6] {
				v, err := strconv.ParseInt(n, 10, 64)
				own = own && err == nil && v >= 0
			}
		}
		if full := guard.QuarantineLength(30 * time.Second); left < full && !own || left > guard.QuarantineLength(backend.MaxTTL) || len(fields) <= 6 && strings.Count(m, " ") != 5 {
			t.Errorf("%q: the node counts in %v, not %v, and gets the record %q", text, left, full, m)
		}
	})
}

// Any reply to INFO is read line by line, and causes no panic.
func FuzzInfo(f *testing.F) {
	for _, s := range []string{
		"", "# Server\r\nredis_version:7.2.4\r\nrun_id:abc\r\nuptime_in_seconds:40\r\n", "run_id:\nrun_id:x", "xrun_id:x", "run_id", "run_id:a:b \n",
		"role:slave", "role:master\r\nmaxmemory:1\r\nmaxmemory_policy:allkeys-lru", "maxmemory:0\nmaxmemory_policy:allkeys-lru", "maxmemory:1",
		"uptime_in_seconds:9223372037", "uptime_in_seconds:-5", "uptime_in_seconds:18446744074", "uptime_in_seconds:x", "redis_version:6.2.1",
		"redis_version:.", "redis_version:..0", "redis_version:10.0", "master_replid2:0000", "master_replid2:0a0", "\x00\xff:\r\r\n\n:",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, info string) {
		lines := strings.FieldsFunc(info, func(r rune) bool { return r == '\n' })
		has := func(prefix string) (value string) {
			for _, l := range lines {
				if strings.HasPrefix(l, prefix) {
					return strings.TrimSpace(l[len(prefix):])
				}
			}
			return ""
		}
		uptime, promoted, unfit := guard.ReadInfo(info)
		if promoted != (strings.Trim(has("master_replid2:"), "0") != "") {
			t.Errorf("%q: promoted %v", info, promoted)
		}
		seconds, err := strconv.ParseInt(has("uptime_in_seconds:"), 10, 64)
		if err == nil && (seconds > 0) != (uptime > 0) {
			t.Errorf("%q: an uptime of %v", info, uptime)
		}
		evicts := has("maxmemory:") != "" && has("maxmemory:") != "0" && has("maxmemory_policy:") != "noeviction"
		if (unfit != nil) != (evicts || has("role:") == "slave" || has("role:") == "replica") {
			t.Errorf("%q: %v", info, unfit)
		}
	})
}
