package main

import (
	"context"
	"crypto/rand"
	"errors"
	mrand "math/rand/v2"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
)

// redlockLocker implements Redlock as the Redis page "Distributed locks with Redis" describes it.
// It sends SET NX PX to each node in turn with a short time-out, needs a majority, and pauses
// randomly before a retry. It unlocks with a script that compares and deletes. It trusts a
// restarted node at once, and has no tokens.
type redlockLocker struct {
	nodes []goredis.UniversalClient
	ttl   time.Duration
}

type redlockHold struct {
	p          *redlockLocker
	key, value string
	until      time.Time
}

var compareAndDelete = goredis.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`)

func (p *redlockLocker) lock(ctx context.Context, key string) (hold, error) {
	for {
		h := &redlockHold{p: p, key: key, value: rand.Text()}
		begun, got := time.Now(), 0
		for _, n := range p.nodes {
			if n.SetArgs(ctx, key, h.value, goredis.SetArgs{Mode: "NX", TTL: p.ttl}).Err() == nil {
				got++
			}
		}
		h.until = begun.Add(p.ttl - backend.Drift(p.ttl))
		if got > len(p.nodes)/2 && time.Now().Before(h.until) {
			return h, nil
		}
		h.unlock(context.WithoutCancel(ctx))
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Duration(mrand.Int64N(int64(p.ttl / 10)))):
		}
	}
}

func (p *redlockLocker) close(context.Context) error { return nil }

func (h *redlockHold) token() int64          { return 0 }
func (h *redlockHold) validUntil() time.Time { return h.until }
func (h *redlockHold) lost() <-chan struct{} { return nil }
func (h *redlockHold) isValid() bool         { return time.Now().Before(h.until) }

func (h *redlockHold) unlock(ctx context.Context) error {
	var errs []error
	for _, n := range h.p.nodes {
		errs = append(errs, compareAndDelete.Run(ctx, n, []string{h.key}, h.value).Err())
	}
	return errors.Join(errs...)
}
