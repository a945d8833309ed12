package goredis_test

import (
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis"
	adapter "github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestCallsFailWhileTheSentinelsKnowNoPrimary(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartSentinels(t, f, 0, 1)
		locks := redsync.New(adapter.NewPool(s.AskingClient(t, redistest.Watched)))
		m := locks.NewMutex("held", redsync.WithExpiry(time.Hour))
		if err := m.Lock(); err != nil {
			t.Fatal(err)
		}
		s.Forget(t)

		if ok, err := m.Extend(); ok || !isRedisError(err) {
			t.Errorf("Extend: got %v and %v, want a RedisError", ok, err)
		}
		if ok, err := m.Unlock(); ok || !isRedisError(err) {
			t.Errorf("Unlock: got %v and %v, want a RedisError", ok, err)
		}
		if err := locks.NewMutex("free").TryLock(); !isRedisError(err) {
			t.Errorf("TryLock: got %v, want a RedisError", err)
		}
	})
}

// If a sentinel's nil reply comes after the dial's time-out, go-redis returns it bare.
func TestBareNilOfASentinelExtendsNothing(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		c := redistest.StartSentinels(t, f, 0, 1).AskingClient(t, redistest.Watched)
		answerLate := redistest.FailDials(c, goredis.Nil)
		wrapped := struct{ redis.Pool }{adapter.NewPool(c)} // as a program may wrap a pool for tracing
		m := redsync.New(wrapped).NewMutex("held", redsync.WithExpiry(time.Hour))
		if err := m.Lock(); err != nil {
			t.Fatal(err)
		}
		answerLate()
		if ok, err := m.Extend(); ok || !isRedisError(err) {
			t.Errorf("got %v and %v, want a RedisError", ok, err)
		}
	})
}

func isRedisError(err error) bool {
	_, ok := errors.AsType[*redsync.RedisError](err)
	return ok
}
