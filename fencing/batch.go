package fencing

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
)

// maxConcurrentSourceCalls limits the concurrent calls of the Source for one batch. A Source often
// has a small pool of connections.
const maxConcurrentSourceCalls = 16

func (l *layer) Batches(self backend.Backend) bool { return l.stack.Batches(self) }

// Probe returns the backend's stamps unchanged. They need not match this layer's tokens, since
// callers only compare stamps with each other.
func (l *layer) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return l.stack.Probe(ctx, keys)
}

// AcquireBatch sends the leases to the backend together, and then draws a token for each grant.
func (l *layer) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if err := backend.ValidateBatch(wants); err != nil {
		return nil, err
	}
	if !l.stack.CanBatch() {
		return nil, callError("acquire", wants[0].Key, errors.ErrUnsupported)
	}
	results := make([]backend.Result, len(wants))
	var suspect []int // the leases for whose keys the Source has failed lately
	for i, want := range wants {
		if l.mustCheckSource(want) && want.Validate() == nil {
			suspect = append(suspect, i)
		}
	}
	callSourceForEach(suspect, func(_, i int) { results[i].Err = l.checkSource(ctx, wants[i]) })
	for _, i := range suspect {
		if results[i].Err == nil {
			defer l.forgetFailure(wants[i].Key)
		}
	}
	var sent []backend.Lease
	var batched, single []int
	for i, want := range wants {
		if results[i].Err != nil {
			continue
		}
		if _, raises := l.holds.renewalToRaiseToken(want); raises || want.Validate() != nil {
			// Leave it out of the batch: the layer renews or refuses this lease itself.
			single = append(single, i)
		} else {
			sent, batched = append(sent, withoutTokens(want.Started())), append(batched, i)
		}
	}
	if len(sent) > 0 {
		answers, err := l.stack.AcquireBatch(ctx, sent)
		if err != nil {
			return nil, err
		}
		callSourceForEach(batched, func(j, i int) {
			want := wants[i]
			want.Start = sent[j].Start
			results[i].Lease, results[i].Err = l.finishAcquire(ctx, want, answers[j].Lease, answers[j].Err)
		})
	}
	for _, i := range single {
		results[i].Lease, results[i].Err = l.Acquire(ctx, wants[i])
	}
	return results, nil
}

// callSourceForEach runs call(j, indexes[j]) concurrently for each j, and waits for all calls.
func callSourceForEach(indexes []int, call func(j, i int)) {
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentSourceCalls)
	for j, i := range indexes {
		calls.Go(func() error {
			call(j, i)
			return nil
		})
	}
	_ = calls.Wait() // no call returns an error
}
