package move_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// failOnce makes the next call of op fail in soloStore.
func (f *testFleet) failOnce(op backend.Op, err error) {
	f.stores[slices.Index(f.stores[:], f.soloStore)] = beforeEachCall(f.soloStore, func(called backend.Op) (result error) {
		if called == op {
			result, err = err, nil
		}
		return result
	})
}

func TestImportCanBeRetriedAfterARivalBlockedIt(t *testing.T) {
	for name, rivalsToken := range map[string]backend.Token{"with the same token": 1, "with another token": 1000} {
		t.Run(name, func(t *testing.T) {
			inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
				h, err := f.newSession(f.soloStore).Mutex("k").Hold(t.Context())
				wantErr(t, err, nil)
				credential, _, err := h.Export(t.Context(), time.Hour)
				wantErr(t, err, nil)
				rival := newLease("rival")
				rival.Token = rivalsToken
				rival, err = f.otherStore.Acquire(t.Context(), rival)
				wantErr(t, err, nil)

				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err = f.newMovingSession().Import(ctx, credential); err == nil || errors.Is(err, mutex.ErrLost) {
					t.Fatalf("got %v, want an error after which Import can be called again", err)
				}
				wantErr(t, f.otherStore.Release(t.Context(), rival), nil)
				time.Sleep(time.Minute)
				wantErr(t, f.newSession(f.soloStore).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)

				next, err := f.newMovingSession().Import(t.Context(), credential)
				wantErr(t, err, nil)
				if next.Token() <= rival.Token {
					t.Errorf("got the token %d after %d", next.Token(), rival.Token)
				}
			})
		})
	}
}

// The first call acquires the key in one store. The repeated call must not mistake that grant for
// the exported lease.
func TestRepeatedTransferDoesNotImportALeaseThatHasEnded(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		from, err := f.soloStore.Acquire(t.Context(), newLease("exporter"))
		wantErr(t, err, nil)
		f.failOnce(backend.OpTransfer, backend.ErrUnavailable)
		b, to := mustNewMove(t, f.stores[0], f.stores[1]), newLease("importer")
		_, err = b.Transfer(t.Context(), from, to)
		wantErr(t, err, backend.ErrUnavailable)

		wantErr(t, f.soloStore.Release(t.Context(), from), nil)
		_, err = b.Transfer(t.Context(), from, to)
		wantErr(t, err, backend.ErrLost)
		f.wantKeyFree(f.soloStore)
		f.wantKeyFree(f.otherStore)
	})
}

func TestTransferThatAStoreDoesNotSupportLeavesTheOtherFree(t *testing.T) {
	inBothMigrationPhases(t, func(t *testing.T, f testFleet) {
		from, err := f.soloStore.Acquire(t.Context(), newLease("exporter"))
		wantErr(t, err, nil)
		f.failOnce(backend.OpTransfer, errors.ErrUnsupported)
		_, err = mustNewMove(t, f.stores[0], f.stores[1]).Transfer(t.Context(), from, newLease("importer"))
		wantErr(t, err, errors.ErrUnsupported)
		f.wantKeyFree(f.otherStore)
	})
}
