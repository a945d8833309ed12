package fencing_test

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
)

func newReaderLease(owner string) backend.Lease {
	l := newLease(owner)
	l.Reader = true
	return l
}

func TestReadersThatOverlapHaveOneToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fencing.Middleware(fencing.NewCounter(0))(memory.New(nil))
		first := mustAcquire(t, b, newReaderLease("a"))
		for _, owner := range []string{"b", "c"} {
			later := mustAcquire(t, b, newReaderLease(owner))
			wantToken(t, "a later reader", later, first.Token)
			mustRelease(t, b, later)
		}
	})
}

// A reader's lease is deleted directly in the store, so its layer still considers it valid. Then a
// writer locks and unlocks. The next reader must get a token above the writer's, not the first
// reader's token.
func TestReaderGetsALargerTokenThanTheLastWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, store := range []backend.Backend{memory.New(nil), newTokenlessBackend()} {
			layer := fencing.Middleware(fencing.NewCounter(0))
			readers, writers := layer(store), layer(store)
			mustRelease(t, store, mustAcquire(t, readers, newReaderLease("a")))
			writer := mustAcquire(t, writers, newLease("w"))
			mustRelease(t, writers, writer)
			if got := mustAcquire(t, readers, newReaderLease("b")); got.Token <= writer.Token {
				t.Errorf("got token %d, want more than the writer's %d", got.Token, writer.Token)
			}
		}
	})
}

func TestAReaderThatAsksForALargerTokenStillShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fencing.Middleware(fencing.NewCounter(0))(memory.New(nil))
		again := newReaderLease("a")
		again.Token = mustAcquire(t, b, again).Token + 1
		if got := mustAcquire(t, b, again); !got.Shared || got.Token < again.Token {
			t.Errorf("got Shared %v and token %d, want a shared lease with at least %d", got.Shared, got.Token, again.Token)
		}
	})
}
