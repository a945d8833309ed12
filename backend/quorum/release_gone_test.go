package quorum_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// Release must report the lease as gone only if so many nodes lost it that the rest are not a
// majority. In the table, each letter stands for one node, in the order in which the nodes answer.
// The node kept the lease (k), was wiped (w), gave the key to another owner (t), had refused the
// lease (r), was not asked for it (u), or is frozen (f).
func TestReleaseReportsGoneOnlyIfMajorityIsLost(t *testing.T) {
	for fates, want := range map[string]bool{
		"kkkkk": false, "wwkkk": false, "wkkkf": false, "rrwkk": false, "rrwwk": false, "wtkkk": false, "wkkk": false,
		"wwwww": true, "kkwww": true, "wwwff": true, "rrwww": true, "kkwtt": true, "kkww": true, "w": true,
		"ukkwwww": true,
	} {
		t.Run(fates, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []backend.Backend
				for i, fate := range fates {
					nodes = append(nodes, newNodeWithReleaseOutcome(fate, time.Duration(i+1)*time.Millisecond))
				}
				q, err := quorum.New(nodes, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer q.Close(t.Context())
				for i := 0; i < 2 && strings.Contains(fates, "u"); i++ { // the node is set aside, and then pinged
					_, _ = q.Acquire(t.Context(), backend.Lease{Key: "other", Owner: "o", TTL: time.Minute})
					time.Sleep(400 * time.Millisecond)
				}
				held, err := q.Acquire(t.Context(), leaseFor("a"))
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)

				began, r := time.Now(), receipt.New(t.Context())
				if err := q.Release(r, held); err != nil || r.Gone() != want {
					t.Errorf("got %v and gone = %v, want nil and %v", err, r.Gone(), want)
				}
				lastAnswer := time.Duration(len(strings.TrimRight(fates, "f"))) * time.Millisecond
				if took := time.Since(began); took > lastAnswer {
					t.Errorf("it took %v, want at most %v", took, lastAnswer)
				}
			})
		})
	}
}

func newNodeWithReleaseOutcome(fate rune, delay time.Duration) backend.Backend {
	node := backendtest.New(memory.New(nil))
	if fate == 'r' {
		node.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, backend.ErrHeld })
	}
	if fate == 'u' {
		node.OnAcquire(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, ctx.Err()
		})
	}
	node.OnRelease(func(ctx context.Context, held backend.Lease) error {
		time.Sleep(delay)
		switch fate {
		case 'w':
			return memory.New(nil).Release(ctx, held)
		case 't':
			return backend.ErrLost
		case 'f':
			<-ctx.Done()
		}
		return node.Inner.Release(ctx, held)
	})
	return node
}
