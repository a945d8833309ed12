package quorum_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// maxTTLNode is a node that reports limit as its MaxTTL.
type maxTTLNode struct {
	*memory.Backend
	limit time.Duration
}

func (b maxTTLNode) MaxTTL() time.Duration { return b.limit }

func TestMaxTTLIsWhatAMajorityAccepts(t *testing.T) {
	for _, tc := range []struct {
		limits []time.Duration // in seconds
		want   time.Duration
	}{
		{limits: []time.Duration{30}, want: 30},
		{limits: []time.Duration{30, 10, 20}, want: 20},
		{limits: []time.Duration{40, 10, 30, 20}, want: 20},
	} {
		var nodes []backend.Backend
		for _, s := range tc.limits {
			nodes = append(nodes, maxTTLNode{memory.New(nil), s * time.Second})
		}
		q, err := quorum.New(nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := backend.MaxTTLOf(q); got != tc.want*time.Second {
			t.Errorf("nodes that take %d s: got %v, want %d s", tc.limits, got, tc.want)
		}
		beyond := backend.Lease{Key: "k", Owner: "o", TTL: tc.want*time.Second + time.Millisecond}
		_, acquireErr := q.Acquire(t.Context(), beyond)
		_, waitErr := q.Wait(t.Context(), beyond)
		from := backend.Lease{Key: "k", Owner: "from", TTL: time.Second}
		_, transferErr := q.Transfer(t.Context(), from, beyond)
		for _, err := range []error{acquireErr, waitErr, transferErr, q.Renew(t.Context(), beyond)} {
			if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != "TTL" {
				t.Errorf("nodes that take %d s, and a term of %v: got %v, want an InvalidError of TTL", tc.limits, beyond.TTL, err)
			}
		}
	}
}
