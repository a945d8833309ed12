package quorum_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// The possible outcomes of an attempt on one node, and the time limits for the attempt.
const (
	nodeGrants  = iota
	nodeRefuses // another owner holds the key
	nodeLosesRequest
	nodeLosesReply // the request still takes effect
	numNodeOutcomes
	oneRoundTrip     = ms
	attemptTimeLimit = time.Second + 4*ms // NodeTimeout plus the travel time
)

// The test tries every combination of node outcomes, on three and on five nodes. Acquire must
// return as soon as the nodes' answers determine its result. Afterwards no node may keep the key:
// after ErrHeld the quorum frees it, and in all other cases the caller's Release does.
func TestAcquireLeavesNoKeyForAnyNodeOutcomes(t *testing.T) {
	t.Run("three", func(t *testing.T) { checkAllOutcomes(t, 3) })
	t.Run("five", func(t *testing.T) {
		effort.Full(t, "each outcome of an attempt on five nodes")
		checkAllOutcomes(t, 5)
	})
}

func checkAllOutcomes(t *testing.T, nodes int) {
	combinations := 1
	for range nodes {
		combinations *= numNodeOutcomes
	}
	for i := range combinations {
		var outcomes []int
		for range nodes {
			outcomes = append(outcomes, i%numNodeOutcomes)
			i /= numNodeOutcomes
		}
		synctest.Test(t, func(t *testing.T) { checkAttempt(t, outcomes) })
	}
}

func checkAttempt(t *testing.T, outcomes []int) {
	c := newCluster(make([]backend.Token, len(outcomes))...)
	var count [numNodeOutcomes]int
	for i, f := range outcomes {
		count[f]++
		if f == nodeRefuses {
			c[i].setHolder("other", time.Hour)
		}
	}
	q := c.newClient(t, nil, func(node int, op string, _ backend.Lease) messageFate {
		if op != "acquire" {
			return messageFate{requestDelay: ms}
		}
		return messageFate{requestDelay: ms, requestLost: outcomes[node] == nodeLosesRequest, replyLost: outcomes[node] == nodeLosesReply}
	})
	want, begun, need := leaseFor("a"), time.Now(), len(outcomes)/2+1
	got, err := q.Acquire(t.Context(), want)
	took := time.Since(begun)
	switch answers := count[nodeGrants] + count[nodeRefuses]; {
	case (err == nil) != (count[nodeGrants] >= need), errors.Is(err, backend.ErrHeld) != (count[nodeGrants] < need && answers >= need),
		errors.Is(err, context.DeadlineExceeded):
		t.Errorf("fates %v: got %v", outcomes, err)
	case (err == nil || count[nodeRefuses] >= need) && took > oneRoundTrip, took > attemptTimeLimit:
		t.Errorf("fates %v: %v after %v", outcomes, err, took)
	}
	if err == nil {
		want = got
	}
	if !errors.Is(err, backend.ErrHeld) {
		_ = q.Release(t.Context(), want)
	}
	time.Sleep(time.Until(begun.Add(3 * time.Second))) // well before the 8 s term expires
	if owners := strings.Join(c.owners(), ","); strings.Contains(owners, "a") {
		t.Errorf("fates %v: after %v, %q hold the key", outcomes, err, owners)
	}
}

// Acquire must return ErrHeld as soon as a majority has refused. If exactly half of the nodes
// refuse, it must wait for the others, to tell a held key from an outage.
func TestRefusalsThatRuleOutAMajorityAreEnough(t *testing.T) {
	for n := 1; n <= 9; n++ {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(make([]backend.Token, n)...)
			var up []int
			for i := range n - (n/2 + 1) + 1 {
				up = append(up, i)
				c[i].setHolder("other", time.Hour)
			}
			begun := time.Now()
			_, err := c.newClient(t, nil, reachOnly(up...)).Acquire(t.Context(), leaseFor("a"))
			took, odd := time.Since(begun), n%2 == 1
			if err == nil || errors.Is(err, backend.ErrHeld) != odd || odd && took > oneRoundTrip || took > attemptTimeLimit {
				t.Errorf("%d refusals of %d: %v after %v", len(up), n, err, took)
			}
		})
	}
}

// A silent node delays a call by at most NodeTimeout. The resulting error names the node, and does
// not look as if the caller's deadline had passed. A call waits only for as many nodes as it needs.
func TestSilentNodesTimeOutAndAreNamedInError(t *testing.T) {
	for silent := 1; silent <= 2; silent++ {
		synctest.Test(t, func(t *testing.T) {
			c, hush := newCluster(0, 0, 0), new(atomic.Int32)
			q := c.newClient(t, &quorum.Options{NodeTimeout: 300 * ms}, func(node int, _ string, _ backend.Lease) messageFate {
				return messageFate{requestDelay: ms, requestLost: node >= 3-int(hush.Load())}
			})
			held := mustAcquire(t, q, "a")
			time.Sleep(5 * ms) // let the lease reach all nodes
			hush.Store(int32(silent))
			for _, verb := range []string{"renew", "acquire", "release"} {
				begun := time.Now()
				err := callsByVerb(t, q, held)[verb]()
				took := time.Since(begun)
				if silent == 1 {
					if err != nil || took != ms {
						t.Errorf("%s, one silent node: %v after %v", verb, err, took)
					}
					continue
				}
				var failed *backend.QuorumError
				if !errors.As(err, &failed) || failed.Verdict != nil || took > time.Second || errors.Is(err, context.DeadlineExceeded) ||
					!strings.Contains(err.Error(), "node 1") || !strings.Contains(err.Error(), "node 2") || strings.Contains(err.Error(), "node 0") {
					t.Errorf("%s, two silent nodes: %v after %v", verb, err, took)
				}
			}
			hush.Store(0)
			time.Sleep(time.Second)
		})
	}
}

func callsByVerb(t *testing.T, q *quorum.Backend, l backend.Lease) map[string]func() error {
	return map[string]func() error{
		"renew":   func() error { return q.Renew(t.Context(), l) },
		"acquire": func() error { _, err := q.Acquire(t.Context(), l); return err },
		"release": func() error { return q.Release(t.Context(), l) },
	}
}
