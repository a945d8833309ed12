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

// failOnce makes the next call of op fail in the store that is also used alone.
func (f *fleet) failOnce(op backend.Op, err error) {
	f.stores[slices.Index(f.stores[:], f.alone)] = before(f.alone, func(called backend.Op) (result error) {
		if called == op {
			result, err = err, nil
		}
		return result
	})
}

func TestImportBesideARivalKeepsTheExport(t *testing.T) {
	for name, rivalsToken := range map[string]backend.Token{"with the same token": 1, "with another token": 1000} {
		t.Run(name, func(t *testing.T) {
			inBothPhases(t, func(t *testing.T, f fleet) {
				h, err := f.session(f.alone).Mutex("k").Hold(t.Context())
				is(t, err, nil)
				credential, _, err := h.Export(t.Context(), time.Hour)
				is(t, err, nil)
				rival := attemptOf("rival")
				rival.Token = rivalsToken
				rival, err = f.other.Acquire(t.Context(), rival)
				is(t, err, nil)

				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err = f.moving().Import(ctx, credential); err == nil || errors.Is(err, mutex.ErrLost) {
					t.Fatalf("got %v, want an error after which Import can be called again", err)
				}
				is(t, f.other.Release(t.Context(), rival), nil)
				time.Sleep(time.Minute)
				is(t, f.session(f.alone).Mutex("k").TryLock(t.Context()), mutex.ErrHeld)

				next, err := f.moving().Import(t.Context(), credential)
				is(t, err, nil)
				if next.Token() <= rival.Token {
					t.Errorf("got the token %d after %d", next.Token(), rival.Token)
				}
			})
		})
	}
}

// The first call acquires the key in one store. The repeated call must not take that for the exported lease.
func TestRepeatedTransferDoesNotImportALeaseThatHasEnded(t *testing.T) {
	inBothPhases(t, func(t *testing.T, f fleet) {
		from, err := f.alone.Acquire(t.Context(), attemptOf("exporter"))
		is(t, err, nil)
		f.failOnce(backend.OpTransfer, backend.ErrUnavailable)
		b, to := both(t, f.stores[0], f.stores[1]), attemptOf("importer")
		_, err = b.Transfer(t.Context(), from, to)
		is(t, err, backend.ErrUnavailable)

		is(t, f.alone.Release(t.Context(), from), nil)
		_, err = b.Transfer(t.Context(), from, to)
		is(t, err, backend.ErrLost)
		f.isFree(f.alone)
		f.isFree(f.other)
	})
}

func TestTransferThatAStoreDoesNotSupportLeavesTheOtherFree(t *testing.T) {
	inBothPhases(t, func(t *testing.T, f fleet) {
		from, err := f.alone.Acquire(t.Context(), attemptOf("exporter"))
		is(t, err, nil)
		f.failOnce(backend.OpTransfer, errors.ErrUnsupported)
		_, err = both(t, f.stores[0], f.stores[1]).Transfer(t.Context(), from, attemptOf("importer"))
		is(t, err, errors.ErrUnsupported)
		f.isFree(f.other)
	})
}
