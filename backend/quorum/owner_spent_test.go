package quorum_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// An owner that was refused stays refused while its release is pending on a node. Otherwise that
// release would end a later hold of the same owner.
func TestRefusedOwnerStaysRefusedWhileReleaseIsPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0, 0, 0)
		for _, s := range c[:2] {
			s.setHolder("other", 100*ms)
		}
		var healed atomic.Bool
		q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
			return messageFate{requestDelay: ms, requestLost: !healed.Load() && op == "release", replyLost: !healed.Load() && node > 2}
		})
		want := leaseFor("a")
		want.TTL = time.Minute
		if _, err := q.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		time.Sleep(1010 * ms) // the releases have failed, and are now pending
		healed.Store(true)
		_, err := q.Acquire(t.Context(), want)
		time.Sleep(2 * time.Second)
		if !errors.Is(err, backend.ErrHeld) {
			_, other := c.newClient(t, nil, nil).Acquire(t.Context(), leaseFor("b"))
			t.Errorf("got %v, want ErrHeld; then another got %v", err, other)
		}
	})
}
