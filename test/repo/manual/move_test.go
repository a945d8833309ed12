package manual_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/mutex"
)

func duringAMove(ctx context.Context, oldStore, newStore backend.Backend, use func(*mutex.Session) error) error {
	b, err := move.New(oldStore, newStore) // package backend/move; in the same order in all processes
	if err != nil {
		return err
	}
	defer b.Close(ctx) // closes both stores
	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)
	return use(locks)
}

func TestMoveLocksInBothStores(t *testing.T) {
	stores := []*memory.Backend{memory.New(nil), memory.New(nil)}
	err := duringAMove(t.Context(), stores[0], stores[1], func(locks *mutex.Session) error {
		return locks.Mutex("report").Do(t.Context(), func(ctx context.Context) error {
			for i, store := range stores {
				if seen, err := store.Inspect(ctx, "report"); err != nil || !seen.Held {
					t.Errorf("store %d: got %+v and %v, want a held lock", i, seen, err)
				}
			}
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
}
