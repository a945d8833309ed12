package telemetry_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

func TestSpansOfAReaderAreMarkedAndHaveNoToken(t *testing.T) {
	runWithRig(t, &mutex.Options{TTL: ttl}, func(t *testing.T, r *testRig) {
		h, err := r.session.RWMutex("k").RHold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(4 * time.Second)
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.wantSpans(
			"acquire attempt < acquire lock: 0s, ok, reader true",
			"acquire lock: 0s, ok, attempts 1, reader true",
			"hold lock < acquire lock: 4s, ok, reader true, reason unlocked",
			"renew lock ~ acquire lock: 0s, ok, reader true",
			"release lock ~ acquire lock: 0s, ok, reader true")
	})
}
