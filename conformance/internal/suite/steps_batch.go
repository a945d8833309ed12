package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/history"
)

// batchSteps are the test helpers for AcquireBatch and Probe.
type batchSteps struct{ *trial }

// newLeases returns lease requests for n keys that the case has not used yet.
func (t batchSteps) newLeases(n int) []backend.Lease {
	wants := make([]backend.Lease, n)
	for i := range wants {
		wants[i] = t.newLease(longTTL)
		wants[i].Key += fmt.Sprint(":", len(t.owners))
	}
	return wants
}

// withKeyOf runs checks with the trial's key set to l.Key.
func (t batchSteps) withKeyOf(l backend.Lease, checks func()) {
	key := t.key
	t.key = l.Key
	checks() // on a fatal failure t.key is not restored, so the timeline shows l.Key
	t.key = key
}

// send makes one call, which the history shows as an Acquire of each lease.
func (t batchSteps) send(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	calls := make([]*history.Call, len(wants))
	for i, want := range wants {
		t.releaseAtEnd(want)
		calls[i] = t.history.Begin("client", "acquire", want)
	}
	results, err := unrecorded(t.b).(backend.Batcher).AcquireBatch(ctx, slices.Clone(wants))
	if err == nil && len(results) != len(wants) {
		err = fmt.Errorf("%d results for %d leases", len(results), len(wants))
	}
	for i, c := range calls {
		if err != nil {
			t.history.End(ctx, c, backend.Lease{}, err)
		} else {
			t.history.End(ctx, c, results[i].Lease, results[i].Err)
		}
	}
	return results, err
}

// wantResults ends the case if a valid batch had an error in place of results.
func (t batchSteps) wantResults(err error) {
	t.Helper()
	if errors.Is(err, errors.ErrUnsupported) {
		t.notChecked("the backend has declined the batch")
	}
	if err != nil {
		t.Fatalf("AcquireBatch: %v, want a result for each lease", err)
	}
}

// results acquires wants in a batch, retries those with unknown outcomes, and returns all results.
func (t batchSteps) results(wants ...backend.Lease) []backend.Result {
	t.Helper()
	results, answered := make([]backend.Result, len(wants)), make([]bool, len(wants))
	_ = t.retryUnknown(func() (unknown error) {
		var open []int
		var again []backend.Lease
		for i, want := range wants {
			if !answered[i] {
				open, again = append(open, i), append(again, want)
			}
		}
		got, err := t.send(t.ctx, again)
		t.wantResults(err)
		for j, i := range open {
			if results[i], answered[i] = got[j], !t.isOutcomeUnknown(got[j].Err); !answered[i] {
				unknown = got[j].Err
			}
		}
		return unknown
	})
	return results
}

// wantGrant checks that r is a grant of want, and returns it.
func (t batchSteps) wantGrant(want backend.Lease, r backend.Result) backend.Lease {
	t.Helper()
	switch got := r.Lease; {
	case errors.Is(r.Err, backend.ErrSplit): // a release has not reached all nodes yet
		want.Owner = t.newLease(longTTL).Owner
		return t.mustAcquire(t.b, want)
	case r.Err != nil:
		t.Fatalf("a key of a batch that nobody else holds: %v, want a grant", r.Err)
	case got.Key != want.Key || got.Owner != want.Owner:
		t.Fatalf("the result for %q is a grant of %q or of another owner, want the results in the order of the leases", want.Key, got.Key)
	case got.TTL <= 0 || got.TTL > want.TTL || got.Start.After(want.Start):
		t.Fatalf("a grant for %v from %v after its request, want at most %v from before it", got.TTL, got.Start.Sub(want.Start), want.TTL)
	}
	return r.Lease
}

// mustAcquireAll acquires wants in one batch. Each key must be free, or held by its lease's Owner.
func (t batchSteps) mustAcquireAll(wants ...backend.Lease) []backend.Lease {
	t.Helper()
	holds := make([]backend.Lease, len(wants))
	for i, r := range t.results(wants...) {
		holds[i] = t.wantGrant(wants[i], r)
	}
	return holds
}

// wantHeldThenFree checks that held excludes others, and that plain Renew and Release work on it.
func (t batchSteps) wantHeldThenFree(held backend.Lease) {
	t.Helper()
	t.withKeyOf(held, func() {
		t.wantStillHeld(held)
		t.wantReleaseFrees(t.b, held)
	})
}

// warmUp sends a batch, so that the fault which follows hits the next batch itself, and not the
// handshake of a connection or a request that prepares the first batch.
func (t batchSteps) warmUp() {
	t.Helper()
	for _, held := range t.mustAcquireAll(t.newLeases(2)...) {
		t.mustRelease(t.b, held)
	}
}

// probeUntil polls Probe until right(stamps) is true, since a quorum's nodes need time to agree.
func (t batchSteps) probeUntil(keys []string, want string, right func([]backend.Stamp) bool) {
	t.Helper()
	for deadline := time.Now().Add(promptCallLimit); ; time.Sleep(10 * time.Millisecond) {
		began := time.Now()
		stamps, err := retryForResult(t.trial, func() ([]backend.Stamp, error) { return stackOf(t.peer).Probe(t.ctx, keys) })
		switch {
		case errors.Is(err, errors.ErrUnsupported):
			t.notChecked("the backend has declined the probe")
		case err != nil || len(stamps) != len(keys):
			t.Fatalf("Probe of %d keys: %d stamps and %v, want one for each", len(keys), len(stamps), err)
		case right(stamps):
			return
		case began.After(deadline):
			t.timingFatalf("Probe: stamps %v … %v, want %s", stamps[:2], stamps[len(stamps)-2:], want)
		}
	}
}
