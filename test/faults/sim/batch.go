package sim

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Batches implements backend.Batcher, in plans with batches.
func (d *driver) Batches(self backend.Backend) bool { return self == d && d.w.plan.Batches }

// Probe returns ErrUnsupported. Only large semaphores use it, and the simulated semaphore is small.
func (d *driver) Probe(context.Context, []string) ([]backend.Stamp, error) {
	return nil, errors.ErrUnsupported
}

// staggerByKey sleeps for a time that depends on the key, so that calls for different keys of a
// batch don't run in the same instant. With an empty key it sleeps for a nanosecond. That lets the
// quorum process a node's answer before the quorum asks whether that node is quarantined.
func (c *client) staggerByKey(key string) {
	switch k := keyOf(key); {
	case key == "":
		time.Sleep(time.Nanosecond)
	case c.w.plan.Batches && isMultiKeyPart(k):
		time.Sleep(time.Duration(k))
	}
}

func (d identifyingDriver) Batches(self backend.Backend) bool { return self == d && d.w.plan.Batches }

func (w waitingDriver) Batches(self backend.Backend) bool {
	return self == w && backend.Resolve(w.Backend).CanBatch()
}

func (w waitingDriver) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return backend.Resolve(w.Backend).Probe(ctx, keys)
}

func (m *staggerLayer) Batches(self backend.Backend) bool {
	return self == m && backend.Resolve(m.Backend).CanBatch()
}

func (m *staggerLayer) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return backend.Resolve(m.Backend).Probe(ctx, keys)
}

func (t *tap) Batches(self backend.Backend) bool {
	return self == t && backend.Resolve(t.inner).CanBatch()
}

func (t *tap) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return backend.Resolve(t.inner).Probe(ctx, keys)
}
