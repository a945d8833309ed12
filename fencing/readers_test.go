package fencing_test

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
)

func wantToRead(owner string) backend.Lease {
	l := want(owner)
	l.Reader = true
	return l
}

func TestReadersThatOverlapHaveOneToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fencing.Middleware(fencing.NewCounter(0))(memory.New(nil))
		first := acquire(t, b, wantToRead("a"))
		for _, owner := range []string{"b", "c"} {
			later := acquire(t, b, wantToRead(owner))
			token(t, "a later reader", later, first.Token)
			release(t, b, later)
		}
	})
}

// The first reader's lease is deleted by hand, so its layer still takes it for valid.
func TestReadersTokenIsAboveTheLastWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, store := range []backend.Backend{memory.New(nil), bareMemory()} {
			layer := fencing.Middleware(fencing.NewCounter(0))
			readers, writers := layer(store), layer(store)
			release(t, store, acquire(t, readers, wantToRead("a")))
			writer := acquire(t, writers, want("w"))
			release(t, writers, writer)
			if got := acquire(t, readers, wantToRead("b")); got.Token <= writer.Token {
				t.Errorf("got token %d, want more than the writer's %d", got.Token, writer.Token)
			}
		}
	})
}

func TestAReaderThatAsksForALargerTokenStillShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fencing.Middleware(fencing.NewCounter(0))(memory.New(nil))
		again := wantToRead("a")
		again.Token = acquire(t, b, again).Token + 1
		if got := acquire(t, b, again); !got.Shared || got.Token < again.Token {
			t.Errorf("got Shared %v and token %d, want a shared lease with at least %d", got.Shared, got.Token, again.Token)
		}
	})
}
