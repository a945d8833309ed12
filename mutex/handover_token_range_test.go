package mutex_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// handOverStolenLease deletes a session's lease while a second goroutine waits for it, and lets
// another client hold the key for a moment. It returns the tokens of the three holds in order.
func handOverStolenLease(t *testing.T, n *backendtest.Double) (first, other, second backend.Token) {
	t.Helper()
	m := newMutex(t, n, nil)
	h := mustHold(t, m)
	next := make(chan *mutex.Hold)
	go func() { next <- mustHold(t, m) }()
	synctest.Wait()
	thief := stealKey(t, n.Inner, n.Calls("acquire")[0].Lease.Owner)
	if err := n.Inner.Release(t.Context(), thief); err != nil {
		t.Fatal(err)
	}
	if err := h.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	g := <-next
	if err := g.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
	return h.Token(), thief.Token, g.Token()
}

// If the key was deleted by hand, a request for more tokens gets a new grant, even though the old
// lease still looks valid. Other holders may have used the lower tokens, so the next hold must skip
// them.
func TestHandOverOfADeletedLeaseKeepsTokensRising(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		if first, other, second := handOverStolenLease(t, newDouble()); first >= other || other >= second {
			t.Errorf("tokens are %d, then another's %d, then %d; want them to rise", first, other, second)
		}
	})
}

// A backend that does not set Lease.First grants a single token.
func TestHandOverUsesOnlyOneTokenIfLeaseFirstIsZero(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := n.Inner.Acquire(ctx, want)
			got.First = 0
			return got, err
		})
		if first, other, second := handOverStolenLease(t, n); first >= other || other >= second {
			t.Errorf("tokens are %d, then another's %d, then %d; want them to rise", first, other, second)
		}
		if got := len(n.Calls("acquire")); got != 2 {
			t.Errorf("%d calls of Acquire; want the first one and a raise", got)
		}
	})
}
