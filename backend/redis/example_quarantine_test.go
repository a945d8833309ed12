package redis_test

import (
	"context"
	"log"

	"github.com/distmutex/distmutex/backend/redis"
)

// A program that sets up brand-new servers spares them their first quarantine. It needs a real server.
func ExampleBackend_DeclareNew() {
	ctx := context.Background()
	b, err := redis.Open(ctx, nil, "redis://localhost:6379?quarantine=true&max_ttl=10s")
	if err != nil {
		log.Print(err)
		return
	}
	defer b.Close(ctx)
	if err := b.(*redis.Backend).DeclareNew(ctx); err != nil {
		log.Print(err)
	}
}
