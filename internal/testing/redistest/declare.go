package redistest

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
)

// StartNew is like Start for one server that is known to be new: see [Server.DeclareNew].
func StartNew(tb testing.TB, f Flavour, args ...string) *Server {
	tb.Helper()
	return Start(tb, f, 1, args...)[0].DeclareNew()
}

// StartStore starts the n servers of one store. A single server is known to be new. The nodes of a
// quorum stay empty, for the quorum's own DeclareNew.
func StartStore(tb testing.TB, f Flavour, n int, args ...string) []*Server {
	tb.Helper()
	if n == 1 {
		return []*Server{StartNew(tb, f, args...)}
	}
	return Start(tb, f, n, args...)
}

// DeclareNew stores the guard's record of a primary that has never lost a lock, and returns s. A
// backend then grants locks at once, with its guard on. Don't use it for the nodes of a quorum, which
// have to be empty for their own DeclareNew.
func (s *Server) DeclareNew() *Server {
	s.tb.Helper()
	if s.Flavour == Miniredis {
		return s
	}
	c := newClient(s.Addr)
	defer c.Close()
	info, err := c.Info(s.tb.Context(), "server", "replication", "cluster").Result()
	record := fmt.Sprintf("%s %s %s 0 0 %d", infoField(info, "run_id"), infoField(info, "master_replid"), rand.Text(), recordedTTL)
	// A shard of a cluster has its record under the first two hash tags whose slots it serves.
	copies := 1 + strings.Count(info, "cluster_enabled:1")
	for tag := 0; err == nil && copies > 0; tag++ {
		err = c.Set(s.tb.Context(), fmt.Sprintf("%s{%d}2:record", guardPrefix, tag), record, 0).Err()
		if err == nil {
			copies--
		} else if strings.HasPrefix(err.Error(), "MOVED") {
			err = nil
		}
	}
	if err != nil {
		s.tb.Errorf("declare %s new: %v", s.Addr, err)
	}
	return s
}

// recordedTTL is the longest TTL that DeclareNew records, in milliseconds. A backend needs further
// requests to record a longer one. A loss pauses the server for this long.
const recordedTTL = 3_600_000

const guardPrefix = "distmutex:1:tenures\x00"

// IsGuardKey reports whether a key belongs to the guard of a server outside a quorum, and to no lock.
func IsGuardKey(key string) bool { return strings.HasPrefix(key, guardPrefix) }

// DeclareNew declares each master new, and returns c.
func (c *Cluster) DeclareNew() *Cluster {
	for _, s := range c.Masters {
		s.DeclareNew()
	}
	return c
}

// DeclareNew declares the primary new, and returns s.
func (s *Sentinels) DeclareNew() *Sentinels {
	s.Primary.DeclareNew()
	return s
}
