//go:build unix

package command

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/receipt"
)

func init() {
	situations = append(situations, &situation{"a lease is gone at its release", 0, testReleaseNoticesAMissingLease})
}

// Another process removes the lease, then acquires and releases the key. The first holder's Release
// must note in its receipt that the lease was gone.
func testReleaseNoticesAMissingLease(t *testing.T, s *deployment) {
	holder, other := s.connect(t, clientConfig{}), s.connect(t, clientConfig{})
	acquire := func(b backend.Backend, owner string) (held backend.Lease) {
		held, err := b.Acquire(t.Context(), backend.Lease{Key: "gone", Owner: owner, TTL: min(longTTL, backend.MaxTTLOf(b)), Start: time.Now()})
		must(t, err)
		return held
	}
	foundGone := func(b backend.Backend, held backend.Lease) bool {
		r := receipt.New(t.Context())
		must(t, b.Release(r, held))
		return r.Gone()
	}
	held := acquire(holder, "first")
	must(t, other.Release(t.Context(), held))
	if foundGone(other, acquire(other, "second")) {
		t.Error("the second lease is gone, want it released")
	}
	must(t, backend.Close(t.Context(), other)) // Close waits for a quorum's slow nodes
	if !foundGone(holder, held) {
		t.Error("the first lease is released, want it gone")
	}
}
