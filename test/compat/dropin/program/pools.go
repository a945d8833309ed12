package main

import (
	"flag"
	"time"

	client8 "github.com/go-redis/redis/v8"
	"github.com/go-redsync/redsync/v4/redis"
	pool8 "github.com/go-redsync/redsync/v4/redis/goredis/v8"
	pool9 "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/go-redsync/redsync/v4/redis/redigo"
	redigoclient "github.com/gomodule/redigo/redis"
	client9 "github.com/redis/go-redis/v9"
)

var driver = flag.String("driver", "go-redis-9", "the client library under redsync: also go-redis-8 or redigo")

// newPool returns a pool of the chosen driver for the server of c.
func newPool(c *client9.Client) redis.Pool {
	addr := c.Options().Addr
	switch *driver {
	case "go-redis-9":
		return pool9.NewPool(c)
	case "go-redis-8":
		return pool8.NewPool(client8.NewClient(&client8.Options{Addr: addr, ReadTimeout: time.Minute}))
	case "redigo":
		// Allow only one connection, so that a leaked connection makes the next call hang.
		dial := func() (redigoclient.Conn, error) { return redigoclient.Dial("tcp", addr) }
		return redigo.NewPool(&redigoclient.Pool{Dial: dial, MaxIdle: 1, MaxActive: 1, Wait: true})
	}
	panic("no such driver: " + *driver)
}
