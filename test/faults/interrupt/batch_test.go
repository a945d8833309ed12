package interrupt

import (
	"context"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
)

// largeSemaphoreSize is a number of slots that is large enough for a semaphore to use Probe.
const largeSemaphoreSize = 34

// batchingTap is a fault-injecting backend wrapper (see tap) that also supports Park and batches.
type batchingTap struct {
	_ bypass.Safe
	parkingTap
}

func (t batchingTap) Batches(self backend.Backend) bool {
	return self == t && backend.Resolve(t.b).CanBatch()
}

func (t batchingTap) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	if ctx.Value(contenderKey{}) != nil {
		return backend.Resolve(t.b).Probe(ctx, keys)
	}
	return intercept(ctx, t.tap, "probe", backend.Lease{Key: keys[0]}, func() ([]backend.Stamp, error) { return backend.Resolve(t.b).Probe(ctx, keys) })
}

func (k remoteNode) Batches(self backend.Backend) bool { return self == k }

func (k remoteNode) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return send(ctx, k, "probe", backend.Lease{Key: keys[0]}, func(ctx context.Context, _ backend.Lease) ([]backend.Stamp, error) {
		return k.node.Probe(ctx, keys)
	})
}
