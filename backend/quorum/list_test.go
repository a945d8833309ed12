package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

func leaseOnKey(key string) backend.Lease {
	return backend.Lease{Key: key, Owner: "owner of " + key, TTL: 10 * time.Minute, Start: time.Now()}
}

func formatListings(all []backend.Listing) (texts []string) {
	for _, l := range all {
		state := "held"
		switch {
		case l.Leftovers > 0:
			state = fmt.Sprint(l.Leftovers, " leftover")
		case l.Parked:
			state = "parked"
		case l.Revoked:
			state = "revoked"
		}
		texts = append(texts, l.Key+": "+state)
	}
	return texts
}

// emptyListNode is a node whose List returns nothing, as can happen if a node has missed the
// descriptions.
type emptyListNode struct{ *remoteNode }

func (emptyListNode) List(context.Context, string) ([]backend.Listing, error) { return nil, nil }

func TestListMergesTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		createLeftoverPark(t, nodes, 2, leaseOnKey("job/d"))
		mustPark(t, q, leaseOnKey("job/c"))
		mustAcquireOnAllNodes(t, q, leaseOnKey("job/a"))
		mustAcquireOnAllNodes(t, q, leaseOnKey("other"))
		if _, err := q.Revoke(t.Context(), "job/b", mustAcquireOnAllNodes(t, q, leaseOnKey("job/b")).Token); err != nil {
			t.Fatal(err)
		}
		if _, err := nodes[1].Acquire(t.Context(), leaseOnKey("job/minority")); err != nil {
			t.Fatal(err)
		}
		check := func(when string, b backend.Lister, want ...string) {
			t.Helper()
			begun := time.Now()
			got, err := b.List(t.Context(), "job/")
			if err != nil || !slices.Equal(formatListings(got), want) || time.Since(begun) > 2*time.Second {
				t.Errorf("%s: got %q, %v after %v; want %q", when, formatListings(got), err, time.Since(begun), want)
			}
		}
		nodes[2].setDelay(20 * ms)
		all := []string{"job/a: held", "job/b: revoked", "job/c: parked", "job/d: 1 leftover"}
		check("healthy", q, all...)
		check("two nodes list nothing", quorumOf[backend.Backend](t, emptyListNode{nodes[0]}, emptyListNode{nodes[1]}, nodes[2]), all...)

		nodes[2].freeze()
		// The key job/minority counts as held, since the frozen node may have it too.
		check("one node is frozen", q, append(all[:3:3], "job/minority: held")...)

		nodes[1].setDown(true)
		if _, err := q.List(t.Context(), ""); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("without a majority: got %v, want ErrUnavailable", err)
		}
	})
}

func TestListOutlastsNodeTimeoutAndEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(3)
		q := quorumOf(t, nodes...)
		mustAcquireOnAllNodes(t, q, leaseOnKey("a"))
		for _, n := range nodes {
			n.freeze()
			time.AfterFunc(10*time.Second, n.thaw)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := q.List(ctx, ""); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		if got, err := q.List(t.Context(), ""); err != nil || len(got) != 1 {
			t.Errorf("got %v, %v; want one key", got, err)
		}
	})
}

func TestListNeedsNodeSupport(t *testing.T) {
	if _, err := quorumOf(t, &modelServer{}, &modelServer{}, &modelServer{}).List(t.Context(), ""); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
