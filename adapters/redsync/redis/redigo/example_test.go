package redigo_test

import (
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/gomodule/redigo/redis"

	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis/redigo"
)

func ExampleNewPool() {
	server, err := miniredis.Run() // in place of your Redis
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := &redis.Pool{Dial: func() (redis.Conn, error) { return redis.Dial("tcp", server.Addr()) }}
	defer client.Close()

	rs := redsync.New(redigo.NewPool(client))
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
