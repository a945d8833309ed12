package move_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/mutex"
)

// A process that uses both stores excludes a process that has not begun the move, and a process
// that has finished it.
func ExampleNew() {
	ctx := context.Background()
	old, next := memory.New(nil), memory.New(nil) // such as Redis and etcd
	both, err := move.New(old, next)
	if err != nil {
		log.Fatal(err)
	}
	process := func(b backend.Backend) *mutex.Leased {
		locks, err := mutex.NewSession(b, nil)
		if err != nil {
			log.Fatal(err)
		}
		return locks.Mutex("report")
	}

	err = process(both).Do(ctx, func(ctx context.Context) error {
		fmt.Println("held in the old store:", errors.Is(process(old).TryLock(ctx), mutex.ErrHeld))
		fmt.Println("held in the new store:", errors.Is(process(next).TryLock(ctx), mutex.ErrHeld))
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// held in the old store: true
	// held in the new store: true
}
