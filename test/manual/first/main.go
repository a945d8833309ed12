package main

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

func main() {
	ctx := context.Background()
	b := memory.New(nil)
	locks, err := mutex.NewSession(b, nil) // one for the whole process
	if err != nil {
		log.Fatal(err)
	}

	var mu sync.Locker = mutex.Locker(ctx, locks.Mutex("counter")) // in place of a sync.Mutex
	mu.Lock()
	fmt.Println("one process at a time")
	mu.Unlock()

	err = locks.Mutex("report").Do(ctx, func(ctx context.Context) error { // ctx ends when the lock is lost
		token, _ := fencing.FromContext(ctx)
		fmt.Println("the report is ours, with token", token)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
