package quorum_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// keyPrefixNode prefixes the key in Acquire, Renew and Release. Its promoted Park method lacks the
// prefix, and so uses the wrong key.
type keyPrefixNode struct{ *memory.Backend }

func withKeyPrefix(l backend.Lease) backend.Lease {
	l.Key = "tenant/" + l.Key
	return l
}

func (r keyPrefixNode) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	got, err := r.Backend.Acquire(ctx, withKeyPrefix(l))
	got.Key = l.Key
	return got, err
}

func (r keyPrefixNode) Renew(ctx context.Context, l backend.Lease) error {
	return r.Backend.Renew(ctx, withKeyPrefix(l))
}

func (r keyPrefixNode) Release(ctx context.Context, l backend.Lease) error {
	return r.Backend.Release(ctx, withKeyPrefix(l))
}

func TestLockSurvivesParkThatBypassesNodeWrappers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := quorum.New([]backend.Backend{keyPrefixNode{memory.New(nil)}, keyPrefixNode{memory.New(nil)}, keyPrefixNode{memory.New(nil)}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(t.Context())
		held, err := q.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "the holder", TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		for try := range 2 {
			if err := q.Park(t.Context(), held, time.Hour, backend.Holder{}); !errors.Is(err, errors.ErrUnsupported) || errors.Is(err, backend.ErrLost) {
				t.Errorf("Park %d: %v; want ErrUnsupported", try+1, err)
			}
			synctest.Wait()
		}
		if err := q.Renew(t.Context(), held); err != nil {
			t.Errorf("the lease is gone after the Park: %v", err)
		}
	})
}
