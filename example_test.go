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

	var m mutex.Mutex = locks.Mutex("report")
	if err := m.Lock(ctx); err != nil { // waits for the lock, or until ctx ends
		log.Fatal(err)
	}
	defer func() {
		if err := m.Unlock(ctx); err != nil { // also reports a lock that was lost
			log.Print(err)
		}
	}()
	fmt.Println("one at a time")
	// Output: one at a time
}
