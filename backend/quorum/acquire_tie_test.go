package quorum_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// tieNode is a node that says whether it may be asked again.
type tieNode struct {
	backend.Backend
	isPassive bool
}

func (n tieNode) LeavesUndoToQuorum() bool { return n.isPassive }

// In each case node 0 grants at once, node 1 has a rival's lease, and node 2 is slow.
func TestTieOfTheQuickNodes(t *testing.T) {
	const quick, slow = 2 * ms, 600 * ms
	for name, c := range map[string]struct {
		rivalBegins time.Duration // counted from the start of the attempt
		rivalStays  time.Duration
		floor       backend.Token
		nodeUndoes  bool

		wantErr       error
		wantsSlowNode bool
	}{
		"an older rival leaves":         {rivalBegins: -ms, rivalStays: 10 * ms},
		"a younger rival leaves":        {rivalBegins: ms, rivalStays: 3 * ms},
		"a younger rival stays":         {rivalBegins: ms, rivalStays: time.Second, wantErr: backend.ErrSplit},
		"a rival of the same age stays": {rivalStays: time.Second, wantErr: backend.ErrSplit},
		"an orphan":                     {rivalBegins: -ms, rivalStays: time.Second, wantsSlowNode: true},
		"an orphan from a fast clock":   {rivalBegins: time.Second, rivalStays: time.Second, wantsSlowNode: true},
		"the caller has a token":        {rivalBegins: ms, rivalStays: time.Second, floor: 1, wantsSlowNode: true},
		"a node may undo its refusal":   {rivalBegins: -ms, rivalStays: 10 * ms, nodeUndoes: true, wantsSlowNode: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				want := leaseFor("caller")
				want.Token = c.floor
				servers := newCluster(0, backend.Token(want.Start.Add(c.rivalBegins).UnixMicro()), 0)
				servers[1].setHolder("rival", c.rivalStays)
				var nodes []backend.Backend
				var asked [3]int
				for i, delay := range []time.Duration{quick, quick, slow} {
					servers[i].timeBasedTokens = true
					servers[i].reportsHolderToken = true
					link := newLink(t, servers[i], func(string, backend.Lease) messageFate {
						asked[i]++
						return messageFate{requestDelay: delay}
					})
					nodes = append(nodes, tieNode{link, i != 1 || !c.nodeUndoes})
				}
				q, err := quorum.New(nodes, nil)
				if err != nil {
					t.Fatal(err)
				}

				_, err = q.Acquire(t.Context(), want)
				if !errors.Is(err, c.wantErr) {
					t.Errorf("got %v, want %v", err, c.wantErr)
				}
				if took := time.Since(want.Start); c.wantsSlowNode && took != slow || !c.wantsSlowNode && took > 10*quick {
					t.Errorf("the vote took %v; want that it waits for the slow node: %t", took, c.wantsSlowNode)
				}
				if err := q.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
				if asked[1] > 15 {
					t.Errorf("the refusing node got %d requests, want growing pauses", asked[1])
				}
				if err != nil && servers[0].holder()+servers[2].holder() != "" {
					t.Errorf("the failed attempt has left %q", servers.owners())
				}
			})
		})
	}
}

// wrappingLayer and embeddingLayer are hand-written layers, which could release a refused attempt.
type (
	wrappingLayer  struct{ backend.Backend }
	embeddingLayer struct{ tieNode }
)

func (l wrappingLayer) Unwrap() backend.Backend { return l.Backend }

// Node 0 grants, node 1 has a rival that leaves soon, and node 2 is slow.
func TestRefusingNodeIsAskedAgainOnlyThroughOurLayers(t *testing.T) {
	const quick, slow = 2 * ms, 600 * ms
	hooks := backend.NewLayer(backend.Hooks{})
	retries := retry.Middleware(retry.FullJitter(ms, time.Second))
	tel, err := telemetry.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	wraps := func(b backend.Backend) backend.Backend { return wrappingLayer{b} }
	embeds := func(b backend.Backend) backend.Backend { return embeddingLayer{b.(tieNode)} }
	for name, c := range map[string]struct {
		layers    []backend.Middleware
		asksAgain bool
	}{
		"NewLayer":                {[]backend.Middleware{hooks}, true},
		"telemetry and retry":     {[]backend.Middleware{tel.Middleware, retries}, true},
		"a layer with Unwrap":     {[]backend.Middleware{wraps}, false},
		"a layer that embeds":     {[]backend.Middleware{embeds}, false},
		"such a layer above ours": {[]backend.Middleware{wraps, hooks}, false},
		"such layers below ours":  {[]backend.Middleware{hooks, embeds}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				servers := newCluster(0, 0, 0)
				servers[1].setHolder("rival", 10*ms)
				var nodes []backend.Backend
				for i, delay := range []time.Duration{quick, quick, slow} {
					link := newLink(t, servers[i], func(string, backend.Lease) messageFate { return messageFate{requestDelay: delay} })
					nodes = append(nodes, backend.Wrap(tieNode{link, true}, c.layers...))
				}
				q, err := quorum.New(nodes, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer q.Close(t.Context())
				want := leaseFor("caller")
				if _, err := q.Acquire(t.Context(), want); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(want.Start); (took < slow) != c.asksAgain {
					t.Errorf("the vote took %v; want that the refusing node is asked again: %t", took, c.asksAgain)
				}
			})
		})
	}
}

// The third node refuses while the second is being asked again. That answer ends the vote.
func TestTieEndsWhenAllNodesHaveAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const farthest = 100 * ms
		servers := newCluster(0, 0, 0)
		servers[1].setHolder("holder", time.Minute)
		servers[2].setHolder("holder", time.Minute)
		var nodes []backend.Backend
		for i, delay := range []time.Duration{ms, 64 * ms, farthest} {
			link := newLink(t, servers[i], func(string, backend.Lease) messageFate { return messageFate{requestDelay: delay} })
			nodes = append(nodes, tieNode{Backend: link, isPassive: true})
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(t.Context())
		want := leaseFor("caller")
		_, err = q.Acquire(t.Context(), want)
		if took := time.Since(want.Start); !errors.Is(err, backend.ErrHeld) || took > 2*farthest {
			t.Errorf("got %v after %v, want ErrHeld within %v", err, took, 2*farthest)
		}
	})
}
