package goredis_test

import (
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/go-redis/redis/v8"

	"github.com/distmutex/distmutex/adapters/redsync"
	goredis "github.com/distmutex/distmutex/adapters/redsync/redis/goredisv8"
)

func ExampleNewPool() {
	server, err := miniredis.Run() // in place of your Redis
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()

	rs := redsync.New(goredis.NewPool(client))
	m := rs.NewMutex("order-17", redsync.WithExpiry(time.Hour))
	if err := m.Lock(); err != nil {
		log.Fatal(err)
	}
	fmt.Println(m.TryLock()) // fails, since the lock is held
	fmt.Println(m.Unlock())
	// Output:
	// lock already taken, locked nodes: [0]
	// true <nil>
}
