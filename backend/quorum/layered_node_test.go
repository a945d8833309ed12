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

// renaming changes the keys of the required verbs. The Park that it inherits gets the wrong key.
type renaming struct{ *memory.Backend }

func renamed(l backend.Lease) backend.Lease {
	l.Key = "tenant/" + l.Key
	return l
}

func (r renaming) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	got, err := r.Backend.Acquire(ctx, renamed(l))
	got.Key = l.Key
	return got, err
}

func (r renaming) Renew(ctx context.Context, l backend.Lease) error {
	return r.Backend.Renew(ctx, renamed(l))
}

func (r renaming) Release(ctx context.Context, l backend.Lease) error {
	return r.Backend.Release(ctx, renamed(l))
}

func TestParkThatBypassesTheNodesLayersLosesNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := quorum.New([]backend.Backend{renaming{memory.New(nil)}, renaming{memory.New(nil)}, renaming{memory.New(nil)}}, nil)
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
