package fencing

import (
	"context"
	"errors"
	"sync"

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
	checked := l.checkSourceForBatch(ctx, wants, results)
	defer func() {
		for _, key := range checked {
			l.forgetFailure(key)
		}
	}()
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
		var draws errgroup.Group
		draws.SetLimit(maxConcurrentSourceCalls)
		for j, i := range batched {
			want := wants[i]
			want.Start = sent[j].Start
			draws.Go(func() error {
				results[i].Lease, results[i].Err = l.finishAcquire(ctx, want, answers[j].Lease, answers[j].Err)
				return nil
			})
		}
		_ = draws.Wait() // the errors are in results
	}
	for _, i := range single {
		results[i].Lease, results[i].Err = l.Acquire(ctx, wants[i])
	}
	return results, nil
}

// checkSourceForBatch calls checkSource for each lease that needs it, and stores each error in
// results. It returns the keys whose check has succeeded.
func (l *layer) checkSourceForBatch(ctx context.Context, wants []backend.Lease, results []backend.Result) (keys []string) {
	var mu sync.Mutex
	var checks errgroup.Group
	checks.SetLimit(maxConcurrentSourceCalls)
	for i, want := range wants {
		if !l.mustCheckSource(want) || want.Validate() != nil {
			continue
		}
		checks.Go(func() error {
			if results[i].Err = l.checkSource(ctx, want); results[i].Err == nil {
				mu.Lock()
				defer mu.Unlock()
				keys = append(keys, want.Key)
			}
			return nil
		})
	}
	_ = checks.Wait() // the errors are in results
	return keys
}
