package progress

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/progress"
)

func TestTiesDoNotWaitForASlowNode(t *testing.T) {
	const never = time.Hour
	checkLoadOnSystem(t, redisQuorumWithSlowNode(400*time.Millisecond, never), progress.SimultaneousCalls())
}

// Once a quick node has stopped, each vote needs the slow node, and would wait for all releases
// that had piled up for it.
func TestSlowNodeTakesOverABusyLock(t *testing.T) {
	const busy = 3 * time.Second
	checkLoadOnSystem(t, redisQuorumWithSlowNode(100*time.Millisecond, busy), progress.AfterManyTurns(busy))
}

// redisQuorumWithSlowNode is a Redis quorum whose first node gets each request after delay, and
// whose second node stops after stopsAfter.
func redisQuorumWithSlowNode(delay, stopsAfter time.Duration) system {
	layer := func(node backend.Backend) backend.Backend {
		addr := node.(backend.Namer).Name()
		begun := time.Now()
		around := func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			switch {
			case addr == nodeAddr(0) && !sleep.For(ctx, delay):
				return backend.Reply{}, ctx.Err()
			case addr == nodeAddr(1) && time.Since(begun) >= stopsAfter:
				return backend.Reply{}, backend.Unavailable(errors.New("connection refused"))
			}
			return c.Next(ctx)
		}
		return backend.Wrap(node, backend.NewLayer(backend.Hooks{Around: around}))
	}
	return system{name: "redis quorum with a slow node", start: redisQuorum(layer), traits: orderedAndSharing}
}
