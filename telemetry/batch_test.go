package telemetry_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/telemetry"
)

// batchingServer is a named server that offers batches.
type batchingServer struct {
	*memory.Backend
	declines bool
}

func (*batchingServer) Name() string                        { return "a" }
func (s *batchingServer) Batches(self backend.Backend) bool { return self == s }

func (s *batchingServer) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	if s.declines {
		return nil, errors.ErrUnsupported
	}
	return s.Backend.AcquireBatch(ctx, wants)
}

var twoLeases = []backend.Lease{{Key: "k", Owner: "secret", TTL: time.Second}, {Key: "l", Owner: "secret too", TTL: time.Second}}

func TestBatchIsMeasuredAsOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, s := newRig(t, nil), &batchingServer{Backend: memory.New(nil)}
		if _, err := s.Acquire(t.Context(), backend.Lease{Key: "l", Owner: "other", TTL: time.Second}); err != nil {
			t.Fatal(err)
		}
		got, err := backend.Resolve(backend.Wrap(s, telemetry.Log(nil), r.tel.Middleware)).AcquireBatch(t.Context(), twoLeases)
		if err != nil || got[0].Err != nil || !errors.Is(got[1].Err, backend.ErrHeld) {
			t.Fatalf("got %+v and %v, want a grant and a refusal", got, err)
		}
		r.wantSpans("acquire batch: 0s, held, keys 2, node a")
		r.wantMetrics(`node.duration{node=a,operation=acquire,outcome=held} 1: 0s`)
	})
}

func TestGroupLockCountsOneAttemptPerKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		s, err := mutex.NewSession(r.tel.Middleware(memory.New(nil)), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(context.Background())
		if _, err := s.All("a", "b", "c").Hold(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.wantMetrics(`acquire.attempts{outcome=ok} 3: 3`, `acquire.duration{outcome=ok} 3: 0s`, `held{} 3`, `waiting{} 0`)
	})
}

func TestDeclinedBatchIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		_, err := backend.Resolve(r.tel.Middleware(&batchingServer{memory.New(nil), true})).AcquireBatch(t.Context(), twoLeases)
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Fatalf("got %v, want errors.ErrUnsupported", err)
		}
		r.wantSpans("acquire batch: 0s, unsupported, keys 2, node a")
		r.wantMetrics()
		if backend.Resolve(r.tel.Middleware(newFakeServer("a"))).CanBatch() || backend.Resolve(telemetry.Log(nil)(newFakeServer("a"))).CanBatch() {
			t.Error("a layer offers batches over a backend that has none")
		}
	})
}
