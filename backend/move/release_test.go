package move_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

func TestLeaseIsGoneIfEitherStoreHasLostIt(t *testing.T) {
	for _, wiped := range [][]int{nil, {0}, {1}, {0, 1}} {
		stores := []*backendtest.Double{backendtest.New(memory.New(nil)), backendtest.New(memory.New(nil))}
		b := mustNewMove(t, stores[0], stores[1])
		held, err := b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "a", TTL: time.Hour})
		wantErr(t, err, nil)
		for _, i := range wiped {
			stores[i].OnRelease(memory.New(nil).Release)
		}
		r := receipt.New(t.Context())
		wantErr(t, b.Release(r, held), nil)
		if want := len(wiped) > 0; r.Gone() != want {
			t.Errorf("with the stores %v wiped: got gone = %v, want %v", wiped, r.Gone(), want)
		}
	}
}
