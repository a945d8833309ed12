package mutex_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// Each key is on its own shard. The second shard fails 40 s after the first, and for less than
// Patience, so a Lock on the second shard must succeed.
func TestOutageOfOneShardLeavesPatienceForAnother(t *testing.T) {
	type outage struct {
		lasts time.Duration
		known bool
	}
	for name, shards := range map[string][2]outage{
		"two quarantines": {
			{lasts: 44 * time.Second, known: true},
			{lasts: 32 * time.Second, known: true},
		},
		"two failures": {
			{lasts: time.Hour, known: false},
			{lasts: 32 * time.Second, known: false},
		},
		"a failure, a quarantine": {
			{lasts: time.Hour, known: false},
			{lasts: 32 * time.Second, known: true},
		},
		"a quarantine, a failure": {
			{lasts: 44 * time.Second, known: true},
			{lasts: 32 * time.Second, known: false},
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				const gap = 40 * time.Second
				began, n := time.Now(), newDouble()
				n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
					o, end := shards[0], began.Add(shards[0].lasts)
					if l.Key == "second" {
						o, end = shards[1], began.Add(gap+shards[1].lasts)
					}
					switch left := time.Until(end); {
					case left <= 0:
						return n.Inner.Acquire(ctx, l)
					case o.known:
						return backend.Lease{}, unavailableError(backend.Error{Unsent: true, For: left})
					}
					return backend.Lease{}, unavailableError(backend.Error{Unsent: true, Partial: !shards[0].known && !shards[1].known})
				})
				s := newSession(t, n, nil)
				var first sync.WaitGroup
				first.Go(func() { _ = s.Mutex("first").Do(t.Context(), doNothing) })
				time.Sleep(gap)
				wantNoErr(t, s.Mutex("second").Do(t.Context(), doNothing))
				first.Wait()
			})
		})
	}
}

func TestOutageWhoseEndKeepsMovingUsesUpPatience(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		soon := func() time.Time { return time.Now().Add(time.Second) }
		m, began := newMutex(t, backend.Wrap(memory.New(nil), backendtest.RefuseUntil(soon)), nil), time.Now()
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() { wantErr(t, m.Lock(t.Context()), backend.ErrUnavailable) })
		}
		all.Wait()
		if took := time.Since(began); took < 44*time.Second || took > 45*time.Second {
			t.Errorf("the last caller failed after %v; want 45s", took)
		}
	})
}

func TestSlowRefusalsOfKnownLengthDoNotLengthenThePauses(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		for range 20 { // the pauses are random
			end, n := time.Now().Add(32*time.Second), newDouble()
			n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				if time.Until(end) <= time.Second {
					time.Sleep(time.Until(end))
					return n.Inner.Acquire(ctx, l)
				}
				time.Sleep(time.Second)
				return backend.Lease{}, unavailableError(backend.Error{Unsent: true, For: time.Until(end)})
			})
			wantNoErr(t, newMutex(t, n, nil).Do(t.Context(), doNothing))
			if late := time.Since(end); late > time.Second {
				t.Fatalf("locked %v after the outage; want at most 1s", late)
			}
		}
	})
}
