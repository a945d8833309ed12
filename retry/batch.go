package retry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// AcquireBatch retries the leases whose outcome is unknown, but returns as soon as any lease of the
// batch is granted or refused. The leases that still need a retry then get ErrPostponed. Further
// retries would keep the caller from learning of a grant that it has to renew or release.
func (r *retryLayer) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	sent := make([]backend.Lease, len(wants))
	open := make([]int, len(wants)) // the indexes of the leases without an answer
	for i, want := range wants {
		sent[i], open[i] = want.Started(), i
	}
	answers, err := r.Stack.AcquireBatch(ctx, sent)
	if err != nil {
		return nil, err
	}
	results, tries := make([]backend.Result, len(wants)), make([]attemptHistory, len(wants))
	pace := pauseSchedule{policy: r.policy}
	for {
		var unknown []int
		for j, i := range open {
			again, err := tries[i].record(ctx, sent[i], answers[j].Err)
			if results[i] = (backend.Result{Lease: answers[j].Lease, Err: err}); err == nil {
				results[i].Lease.Start = wants[i].Start
			}
			if again {
				unknown = append(unknown, i)
			}
		}
		if len(unknown) == 0 {
			return results, nil
		}
		wait := pace.next()
		open = slices.DeleteFunc(unknown, func(i int) bool { return sent[i].Ended(time.Now().Add(wait)) })
		if wait == backoff.Stop || len(open) == 0 {
			return results, nil
		}
		if slices.ContainsFunc(results, isAnswered) {
			for _, i := range open {
				results[i].Err = fmt.Errorf("%w; %w", results[i].Err, backend.ErrPostponed)
			}
			return results, nil
		}
		// All leases are retried in one request, so wait only for the outage that ends first.
		first := slices.MinFunc(open, func(i, j int) int { return tries[i].outageEnd.Compare(tries[j].outageEnd) })
		if !sleep.For(ctx, wait) || !pace.waitOutOutage(ctx, tries[first].outageEnd, sent[first]) {
			for _, i := range open {
				results[i].Err = withContextError(ctx, results[i].Err)
			}
			return results, nil
		}
		open = slices.DeleteFunc(open, func(i int) bool { return i != first && sent[i].Ended(time.Now()) })
		answers = r.acquireAgain(ctx, sent, open)
	}
}

func isAnswered(r backend.Result) bool { return r.Err == nil || errors.Is(r.Err, backend.ErrHeld) }

// acquireAgain retries all[i] for each index i in some, and returns the results. If the backend
// declines the batch, acquireAgain calls Acquire for each lease. It must not return ErrUnsupported:
// that error promises that nothing was acquired, but the first attempt may have acquired leases.
func (r *retryLayer) acquireAgain(ctx context.Context, all []backend.Lease, some []int) []backend.Result {
	wants := make([]backend.Lease, len(some))
	for j, i := range some {
		wants[j] = all[i]
	}
	results, err := r.Stack.AcquireBatch(ctx, wants)
	if err != nil {
		results = make([]backend.Result, len(wants))
		for j, want := range wants {
			results[j].Lease, results[j].Err = r.Unwrap().Acquire(ctx, want)
		}
	}
	return results
}
