package fencing_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
)

func TestBatchGetsTokensOnlyForLeasesThatAreStillValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fencing.Middleware(slowSource{fencing.NewCounter(1000), time.Second})(memory.New(nil))
		got, err := backend.Resolve(b).AcquireBatch(t.Context(), []backend.Lease{
			{Key: "a", Owner: "1", TTL: 3 * time.Second},
			{Key: "b", Owner: "2", TTL: time.Second},
			{Key: "c", Owner: "3", TTL: 3 * time.Second},
		})

		if err != nil {
			t.Fatal(err)
		}
		for _, i := range []int{0, 2} {
			if got[i].Err != nil || got[i].Lease.Token <= 1000 {
				t.Errorf("got %+v, want a token of the source", got[i])
			}
		}
		if err := got[1].Err; err == nil || backend.IsDefinite(err) {
			t.Errorf("the lease that has ended: got %v, want an unknown outcome", err)
		}
	})
}

func TestLayerOffersNoBatchesIfTheBackendHasNone(t *testing.T) {
	b := fencing.Middleware(fencing.NewCounter(0))(newTokenlessWaiter())
	_, err := b.(backend.Batcher).AcquireBatch(t.Context(), []backend.Lease{{Key: "a", Owner: "1", TTL: time.Minute}})
	if backend.Resolve(b).CanBatch() || !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got CanBatch %v and %v, want no batches", backend.Resolve(b).CanBatch(), err)
	}
}
