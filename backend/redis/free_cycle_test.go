package redis_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// Counts stand in for processor time, which a busy machine can't measure.
func TestCostOfAFreeCycle(t *testing.T) {
	const cycles, maxAllocations, maxCommands = 200, 50, 8 // commands include those of scripts
	s, ctx := redistest.Start(t, redistest.Redis8, 1)[0], t.Context()
	b, err := redis.Open(ctx, &redis.Options{MaxTTL: time.Hour}, "redis://"+s.Addr+"?read_timeout=1m&dial_timeout=1m")
	if err != nil {
		t.Fatal(err)
	}
	defer closeWithin(t, b)
	session, err := mutex.NewSession(b, &mutex.Options{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(context.Background())
	m := session.Mutex("free")
	cycle := func() {
		h, err := m.Hold(ctx)
		if err == nil {
			err = h.Unlock(context.Background())
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	allocations := math.Inf(1) // the least: a stall adds some, and under -race a sync.Pool drops values at random
	for range cycles {
		allocations = min(allocations, testing.AllocsPerRun(1, cycle))
	}
	admin, commands := s.Client(), 0
	admin.ConfigResetStat(ctx)
	for range cycles {
		cycle()
	}
	for _, n := range stats(t, admin) {
		commands += n
	}
	commands /= cycles // rounds off those of the test itself
	t.Logf("%v allocations, %d commands", allocations, commands)
	if allocations > maxAllocations || commands == 0 || commands > maxCommands {
		t.Errorf("want at most %d allocations and %d commands", maxAllocations, maxCommands)
	}
}
