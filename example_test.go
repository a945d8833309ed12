package distmutex_test

import (
	"context"
	"fmt"
	"log"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func Example() {
	ctx := context.Background()
	b := memory.New(nil)                   // or redis.Open, for locks across machines
	locks, err := mutex.NewSession(b, nil) // one for the whole process
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	err = locks.Mutex("report").Do(ctx, func(ctx context.Context) error { // ctx ends when the lock is lost
		fmt.Println("one at a time")
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: one at a time
}
