package quorum_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Release must not assume that the key is free on a node that was never asked for the lease, since
// another owner may hold it there. If a second node is silent, Release has to wait for the unasked
// node's answer.
func TestReleaseCountsUnaskedNodeOnlyAfterItAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, func(node int, op string, l backend.Lease) messageFate {
			switch {
			case node == 2 && op == "release" && l.Owner == "one":
				// The next Acquire waits behind this release, and is never sent.
				return messageFate{requestDelay: 30 * ms}
			case node == 2 && op == "acquire" && l.Owner == "two":
				t.Error("the slow node was asked for the second lease")
			}
			return messageFate{requestDelay: ms, requestLost: node == 1 && op == "release" && l.Owner == "two"}
		})
		begun := time.Now()
		for _, owner := range []string{"one", "two"} {
			if err := q.Release(t.Context(), mustAcquire(t, q, owner)); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(begun); took != 32*ms || c.lockedNodeCount() != 1 {
			t.Errorf("after %v, %q hold the key; want 32 ms, and only the silent node", took, c.owners())
		}
	})
}
