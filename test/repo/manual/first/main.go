package main

import (
	"context"
	"log"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/mutex"
)

func main() {
	ctx := context.Background()
	b, err := redis.Open(ctx, nil, "redis://localhost:6379")
	if err != nil {
		log.Fatal(err)
	}
	defer b.Close(ctx)

	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	var m mutex.Mutex = locks.Mutex("report")
	if err := m.Lock(ctx); err != nil { // waits for the lock, or until ctx ends
		log.Fatal(err)
	}
	defer m.Unlock(ctx)
	log.Print("the report is ours")
}
