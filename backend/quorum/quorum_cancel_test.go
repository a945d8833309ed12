package quorum_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// A Release whose context has ended returns the context's error, even if the nodes answer first. It
// is carried out anyway.
func TestReleaseWithEndedContextReturnsContextError(t *testing.T) {
	q, ctx := newMemoryQuorum(t), t.Context()
	held, err := q.Acquire(ctx, backend.Lease{Key: "k", Owner: "holder", TTL: time.Minute, Start: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	dead, cancel := context.WithCancel(ctx)
	cancel()
	for range effort.Rounds(3000) {
		other := backend.Lease{Key: "k", Owner: "another", TTL: time.Minute, Token: held.Token, Start: time.Now()}
		if err := q.Release(dead, other); !errors.Is(err, context.Canceled) || errors.Is(err, backend.ErrLost) {
			t.Fatalf("got %v, want an error that is context.Canceled alone", err)
		}
	}
	if err := q.Release(dead, held); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	next := backend.Lease{Key: "k", Owner: "next", TTL: time.Minute}
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
		if _, err := q.Acquire(ctx, next); err == nil {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("the release was not carried out: %v", err)
		} else if !errors.Is(err, backend.ErrHeld) {
			// On a busy machine, Acquire may fail because slow nodes are set aside. Release the
			// attempt before trying again.
			_ = q.Release(ctx, next)
		}
		next.Owner += "+"
	}
}

// Acquire does not report a grant that arrives after its context has ended, since the caller may
// have left. The following Release undoes that grant.
func TestAcquireIgnoresGrantsAfterContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, func(int, string, backend.Lease) messageFate {
			return messageFate{requestDelay: ms / 4, replyDelay: ms / 4}
		})
		ctx, cancel := context.WithTimeout(t.Context(), ms/4)
		defer cancel()
		if _, err := q.Acquire(ctx, leaseFor("a")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("acquire: got %v, want the caller's deadline", err)
		}
		if err := q.Release(t.Context(), leaseFor("a")); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * ms)
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key", n)
		}
	})
}
