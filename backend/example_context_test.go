package backend_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Release returns nil for a free key, so only the receipt shows that the store has lost it.
func ExampleReceipt() {
	owners := map[string]string{} // the store, after it has lost its data
	release := func(ctx context.Context, held backend.Lease) error {
		receipt := backend.BeginRelease(ctx)
		switch owners[held.Key] {
		case held.Owner:
			delete(owners, held.Key)
		case "":
			receipt.NoteGone()
		default:
			return backend.ErrLost
		}
		return nil
	}

	ctx, receipt := backend.WithReceipt(context.Background()) // Unlock does the same
	err := release(ctx, backend.Lease{Key: "report", Owner: "me"})
	fmt.Println(err, receipt.Gone())
	// Output: <nil> true
}

// A store that may forget a parked lock asks the session to repeat the Park. A store that may keep
// the lock too long asks the session to release it on time.
func ExampleRepeatPark() {
	parked := make(chan struct{}, 1)
	forgetful := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpPark {
			backend.RepeatPark(ctx, 10*time.Millisecond)
			backend.ReleaseAfterPark(ctx)
			select {
			case parked <- struct{}{}:
			default:
			}
		}
		return c.Next(ctx)
	}})

	ctx := context.Background()
	s, err := mutex.NewSession(forgetful(memory.New(nil)), &mutex.Options{MinHold: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close(ctx)
	err = s.Mutex("report").Do(ctx, func(context.Context) error { return nil })
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		<-parked
		fmt.Println("parked")
	}
	// Output:
	// parked
	// parked
}

func ExampleWillWait() {
	show := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpAcquire {
			fmt.Println(c.Keys(), backend.WillWait(ctx))
		}
		return c.Next(ctx)
	}})

	ctx := context.Background()
	s, err := mutex.NewSession(show(memory.New(nil)), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close(ctx)
	if err := s.RWMutex("waits").RLock(ctx); err != nil {
		log.Fatal(err)
	}
	if err := s.RWMutex("tries").TryRLock(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// [waits] true
	// [tries] false
}
