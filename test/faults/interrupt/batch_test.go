package interrupt

import (
	"context"
	"slices"
	"time"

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

// AcquireBatch runs the whole batch as one step at which a fault can be injected. Network faults
// identify the batch by its first lease.
func (t batchingTap) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if ctx.Value(contenderKey{}) != nil {
		return backend.Resolve(t.b).AcquireBatch(ctx, wants)
	}
	for _, want := range wants[1:] {
		defer t.r.beginOwnerCall("batch", want)()
	}
	results, err := intercept(ctx, t.tap, "batch", wants[0], func() ([]backend.Result, error) {
		return backend.Resolve(t.b).AcquireBatch(ctx, wants)
	})
	return resultsOrError(results, len(wants), err), nil
}

func (t batchingTap) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	if ctx.Value(contenderKey{}) != nil {
		return backend.Resolve(t.b).Probe(ctx, keys)
	}
	return intercept(ctx, t.tap, "probe", backend.Lease{Key: keys[0]}, func() ([]backend.Stamp, error) { return backend.Resolve(t.b).Probe(ctx, keys) })
}

// resultsOrError returns results if err is nil. Otherwise it returns n results that all have the
// error err.
func resultsOrError(results []backend.Result, n int, err error) []backend.Result {
	if err != nil {
		return slices.Repeat([]backend.Result{{Err: err}}, n)
	}
	return results
}

func (k remoteNode) Batches(self backend.Backend) bool { return self == k }

func (k remoteNode) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	results, err := send(ctx, k, "acquire", wants[0], func(ctx context.Context, first backend.Lease) ([]backend.Result, error) {
		arrived := slices.Clone(wants)
		if !first.Start.Equal(wants[0].Start) { // the request is late
			for i := range arrived {
				arrived[i].Start = time.Now()
			}
		}
		return k.node.AcquireBatch(ctx, arrived)
	})
	return resultsOrError(results, len(wants), err), nil
}

func (k remoteNode) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return send(ctx, k, "probe", backend.Lease{Key: keys[0]}, func(ctx context.Context, _ backend.Lease) ([]backend.Stamp, error) {
		return k.node.Probe(ctx, keys)
	})
}
