package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Batches implements backend.Batcher, in plans with batches.
func (d *driver) Batches(self backend.Backend) bool { return self == d && d.w.plan.Batches }

// AcquireBatch sends the leases in one message. Now and then it splits them into two, so that only
// a part of a batch is lost or late.
func (d *driver) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	results := make([]backend.Result, len(wants))
	o, cut := d.owner(wants[0]), len(wants)
	if r := newRandStream(d.w.plan.Seed, 21, d.n.id, o.client, o.key, o.n); r.percent(25) {
		cut = 1 + r.intN(len(wants))
	}
	var rest sync.WaitGroup
	rest.Go(func() { d.sendBatch(ctx, wants[cut:], results[cut:]) })
	d.sendBatch(ctx, wants[:cut], results[:cut])
	rest.Wait()
	return results, nil
}

// sendBatch sends one message, and fills in the results.
func (d *driver) sendBatch(ctx context.Context, wants []backend.Lease, results []backend.Result) {
	var at []int // the indexes in wants of the leases that are sent
	var owners []owner
	var leases []backend.Lease
	for i, want := range wants {
		o := d.owner(want)
		if d.isRetired(o) {
			results[i].Err = d.wrapError(opAcquire, want, backend.ErrHeld)
			continue
		}
		d.countMessage(opAcquire, o)
		at, owners, leases = append(at, i), append(owners, o), append(leases, want)
	}
	if len(at) == 0 {
		return
	}
	sent := d.w.now()
	all, settled, err := d.roundTrip(ctx, opBatch, owners[0], func() (all reply) {
		for j, o := range owners {
			r := d.acquireOnNode(ctx, o, leases[j])
			d.w.log.recordArrival(d.c.id, d.n.id, opAcquire, o, r)
			all.parts = append(all.parts, r)
		}
		return all
	})
	for j, i := range at {
		var r reply
		if err == nil {
			r = all.parts[j]
		}
		results[i].Lease, results[i].Err = d.acquireResult(owners[j], leases[j], sent, r, settled, err)
	}
}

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

func (w waitingDriver) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	return backend.Resolve(w.Backend).AcquireBatch(ctx, wants)
}

func (w waitingDriver) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return backend.Resolve(w.Backend).Probe(ctx, keys)
}

func (m *staggerLayer) Batches(self backend.Backend) bool {
	return self == m && backend.Resolve(m.Backend).CanBatch()
}

func (m *staggerLayer) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	m.stagger(opBatch, wants[0])
	return backend.Resolve(m.Backend).AcquireBatch(ctx, wants)
}

func (m *staggerLayer) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return backend.Resolve(m.Backend).Probe(ctx, keys)
}

func (t *tap) Batches(self backend.Backend) bool {
	return self == t && backend.Resolve(t.inner).CanBatch()
}

// AcquireBatch forwards the batch, and records each lease as a separate attempt in the run's
// history.
func (t *tap) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	log := t.c.w.log
	first, nth := t.begin(opBatch, wants[0])
	for _, want := range wants {
		o := t.c.owner(want)
		log.countCall(opAcquire, o)
		log.recordAcquireStart(o)
	}
	results, err := backend.Resolve(t.inner).AcquireBatch(ctx, wants)
	for i, r := range results {
		o := t.c.owner(wants[i])
		t.recordAcquireResult(o, wants[i], r.Lease, r.Err)
		log.recordReturn(t.c.id, opAcquire, o, r.Err)
	}
	t.end(opBatch, first, nth, err)
	return results, err
}

func (t *tap) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return backend.Resolve(t.inner).Probe(ctx, keys)
}
