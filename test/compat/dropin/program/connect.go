package main

import (
	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis"
)

func newRedsync() *redsync.Redsync {
	var pools []redis.Pool
	for _, c := range clients {
		pools = append(pools, newPool(c))
	}
	return redsync.New(pools...)
}

func newRedislock() *redislock.Client { return redislock.New(clients[0]) }
