package quorum

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
)

const (
	// listTimeoutFactor is the timeout of a List on one node, as a multiple of NodeTimeout. It is
	// large because the node may have to scan all of its keys.
	listTimeoutFactor = 60

	maxInspections = 32 // the most keys that one List inspects at the same time
)

// List merges the lists of the nodes. It needs answers from a majority, not counting quarantined
// nodes. It includes free keys that have leftovers (see Inspect). If some nodes have a key, but too
// few answer to decide its state, List reports the state from the node on which the key has the
// most time left.
func (q *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	prefix = strings.Clone(prefix)
	views, err := q.listNodes(ctx, prefix)
	if err != nil {
		return nil, err
	}
	keys := slices.Sorted(maps.Keys(views))
	all := make([]backend.Listing, len(keys))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxInspections)
	for i, key := range keys {
		all[i].Key = key
		if v := views[key]; v.isUnanimous() {
			all[i].Inspection, _ = v.decide()
			continue
		}
		// No majority agrees on this key, so ask again with Inspect. A node's list may omit a hold
		// for which that node has no description.
		group.Go(func() (err error) {
			all[i].Inspection, err = q.inspectListed(ctx, key)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	isGone := func(l backend.Listing) bool { return !l.Held && l.Leftovers == 0 }
	return slices.DeleteFunc(all, isGone), nil
}

// listNodes returns the nodes' listings, by key.
func (q *Backend) listNodes(ctx context.Context, prefix string) (map[string]keyView, error) {
	if err := q.begin(ctx, "list", prefix, backend.ValidatePrefix(prefix)); err != nil {
		return nil, err
	}
	defer q.inFlight.End()

	// Cancel unfinished scans when the call returns. Other requests finish in the background, but a
	// scan is too costly for that.
	scans, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	begun := time.Now()
	s := newVotes[[]backend.Listing](q, "list", prefix)
	s.askActiveNodes(scans, listTimeoutFactor*q.opts.NodeTimeout, func(ctx context.Context, n *node) ([]backend.Listing, error) {
		all, err := n.stack.List(ctx, prefix)
		if err != nil {
			return nil, err
		}
		return all, n.checkNoLeaseLost(ctx)
	})
	if err := s.collectMajority(ctx, s.agreed); err != nil {
		return nil, err
	}
	// Wait for the remaining nodes too, since they may have leftovers that the majority lacks.
	s.collectRest(ctx, q.silenceLimit()+time.Since(begun), waitForAllVotes)
	views := make(map[string]keyView)
	for _, r := range s.replies {
		for _, l := range r.value {
			nodes := append(views[l.Key].nodes, l.Inspection)
			views[l.Key] = keyView{need: q.majority, nodes: nodes}
		}
	}
	return views, nil
}

// inspectListed inspects a key that a node has listed. Unlike Inspect, it returns a result whenever
// a majority answers, so that one undecided key does not fail a List.
func (q *Backend) inspectListed(ctx context.Context, key string) (backend.Inspection, error) {
	s, err := q.inspect(ctx, key)
	if err != nil {
		return backend.Inspection{}, err
	}
	v := keyViewOf(s)
	if seen, known := v.decide(); known {
		return seen, nil
	}
	if len(v.nodes) < q.majority {
		return backend.Inspection{}, s.failure()
	}
	// A majority answered, and the key is not known to be free, so at least one node has the key.
	held := v.filterNodes(func(n backend.Inspection) bool { return n.Held })
	return slices.MaxFunc(held, func(a, b backend.Inspection) int { return cmp.Compare(a.Left, b.Left) }), nil
}
