// This file replaces program/connect.go, so that the adapters lock through a mutex.Session.

package main

import (
	"time"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/mutex"
)

func newRedsync() *redsync.Redsync    { return redsync.On(newSession()) }
func newRedislock() *redislock.Client { return redislock.On(newSession()) }

func newSession() *mutex.Session {
	b, err := redis.New(clients[0], &redis.Options{Unordered: true})
	if err != nil {
		panic(err)
	}
	s, err := mutex.NewSession(b, &mutex.Options{TTL: 30 * time.Second})
	if err != nil {
		panic(err)
	}
	return s
}
