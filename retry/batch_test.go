package retry_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/retry"
)

// lossyBatcher loses all results of the first batchesToLose batches. If keepsLosingOneKey is set,
// it also loses the result for the key "lost" in later batches.
type lossyBatcher struct {
	*memory.Backend
	batchesToLose      int
	keepsLosingOneKey  bool // the key "lost" gets no answer in later batches either
	declinesAfterFirst bool
	batchSizes         []int
}

func (b *lossyBatcher) Batches(self backend.Backend) bool { return self == b }

func (b *lossyBatcher) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if b.declinesAfterFirst && len(b.batchSizes) > 0 {
		return nil, errors.ErrUnsupported
	}
	b.batchSizes = append(b.batchSizes, len(wants))
	results, err := b.Backend.AcquireBatch(ctx, wants)
	for i, want := range wants {
		if len(b.batchSizes) <= b.batchesToLose || b.keepsLosingOneKey && want.Key == "lost" {
			results[i] = backend.Result{Err: backend.ErrUnavailable}
		}
	}
	return results, err
}

func TestBatchIsRetriedUntilAnyLeaseIsGrantedOrRefused(t *testing.T) {
	for name, c := range map[string]struct {
		b       lossyBatcher
		timeout time.Duration
		sizes   []int
		want    []string // the outcomes for the keys free, lost and held
	}{
		"until it is answered":   {lossyBatcher{batchesToLose: 2}, time.Hour, []int{3, 3, 3}, []string{"token 2", "token 3", "held"}},
		"alone after a decline":  {lossyBatcher{batchesToLose: 9, declinesAfterFirst: true}, time.Hour, []int{3}, []string{"token 2", "token 3", "held"}},
		"not beside an answer":   {lossyBatcher{batchesToLose: 1, keepsLosingOneKey: true}, time.Hour, []int{3, 3}, []string{"token 2", "postponed, unavailable", "held"}},
		"not after its term":     {lossyBatcher{batchesToLose: 9}, time.Hour, []int{3, 3, 3, 3}, slices.Repeat([]string{"unavailable"}, 3)},
		"not after its deadline": {lossyBatcher{batchesToLose: 9}, 1500 * time.Millisecond, []int{3, 3}, slices.Repeat([]string{"deadline, unavailable"}, 3)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				b := &c.b
				b.Backend = memory.New(nil)
				if _, err := b.Acquire(ctx, backend.Lease{Key: "held", Owner: "other", TTL: time.Hour}); err != nil {
					t.Fatal(err)
				}
				var wants []backend.Lease
				for i, key := range []string{"free", "lost", "held"} {
					wants = append(wants, backend.Lease{Key: key, Owner: fmt.Sprint(i), TTL: 3500 * time.Millisecond})
				}
				results, err := backend.Resolve(retry.Middleware(retry.Constant(time.Second))(b)).AcquireBatch(ctx, wants)
				var got []string
				for _, r := range results {
					got = append(got, outcomeOf(r))
				}
				if err != nil || !slices.Equal(got, c.want) || !slices.Equal(b.batchSizes, c.sizes) {
					t.Errorf("got %q and %v in batches of %v, want %q in batches of %v", got, err, b.batchSizes, c.want, c.sizes)
				}
			})
		})
	}
}

func outcomeOf(r backend.Result) string {
	if r.Err == nil {
		return fmt.Sprint("token ", r.Lease.Token)
	}
	var words []string
	for word, err := range map[string]error{
		"held": backend.ErrHeld, "unavailable": backend.ErrUnavailable, "postponed": backend.ErrPostponed, "deadline": context.DeadlineExceeded,
	} {
		if errors.Is(r.Err, err) {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	return strings.Join(words, ", ")
}
