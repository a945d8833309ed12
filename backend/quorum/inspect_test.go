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

// inspectStub is a node whose answer to Inspect is set by the test.
type inspectStub struct {
	*memory.Backend
	seen        backend.Inspection
	err         error
	silent      bool
	describeErr error // if set, Describe returns it
}

func (w *inspectStub) Inspect(ctx context.Context, _ string) (backend.Inspection, error) {
	if w.silent {
		<-ctx.Done()
		return backend.Inspection{}, ctx.Err()
	}
	return w.seen, w.err
}

func (w *inspectStub) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	if w.describeErr != nil {
		return w.describeErr
	}
	return w.Backend.Describe(ctx, held, by)
}

func quorumOf[T backend.Backend](t *testing.T, nodes ...T) *quorum.Backend {
	t.Helper()
	var all []backend.Backend
	for _, n := range nodes {
		all = append(all, n)
	}
	q, err := quorum.New(all, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := q.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return q
}

func TestInspectNeedsAMajorityThatAgrees(t *testing.T) {
	held := func(token backend.Token, left time.Duration) *inspectStub {
		return &inspectStub{seen: backend.Inspection{Held: true, Token: token, Left: left, Waiting: int(left / time.Second)}}
	}
	endless := func() *inspectStub {
		return &inspectStub{seen: backend.Inspection{Held: true, Endless: true, Waiting: -1}}
	}
	free := func() *inspectStub { return &inspectStub{} }
	down, frozen := &inspectStub{err: errors.New("connection refused")}, &inspectStub{silent: true}
	for name, c := range map[string]struct {
		nodes   [3]*inspectStub
		want    backend.Inspection
		unknown bool
	}{
		"free":                    {nodes: [3]*inspectStub{free(), free(), free()}, want: backend.Inspection{}, unknown: false},
		"free but for a leftover": {nodes: [3]*inspectStub{free(), held(7, time.Second/2), free()}, want: backend.Inspection{}, unknown: false},
		"held": {
			nodes: [3]*inspectStub{held(7, 3*time.Second), held(7, 2*time.Second), frozen},
			want:  backend.Inspection{Held: true, Token: 7, Left: 2 * time.Second, Waiting: 3}, unknown: false,
		},
		"held, and one node has lost it": {
			nodes: [3]*inspectStub{held(7, time.Second), free(), held(7, time.Second)},
			want:  backend.Inspection{Held: true, Token: 7, Left: time.Second, Waiting: 1}, unknown: false,
		},
		"by one without tokens": {
			nodes: [3]*inspectStub{held(7, time.Second), held(8, 2*time.Second), held(9, 3*time.Second)},
			want:  backend.Inspection{Held: true, Left: 2 * time.Second, Waiting: 3}, unknown: false,
		},
		"without an expiry": {
			nodes: [3]*inspectStub{endless(), endless(), held(0, time.Second)},
			want:  backend.Inspection{Held: true, Endless: true, Waiting: 1}, unknown: false,
		},
		"one is held, one free":     {nodes: [3]*inspectStub{held(7, time.Second), free(), down}, want: backend.Inspection{}, unknown: true},
		"one is held, two are down": {nodes: [3]*inspectStub{held(7, time.Second), down, frozen}, want: backend.Inspection{}, unknown: true},
		"one is free, two are down": {nodes: [3]*inspectStub{free(), down, frozen}, want: backend.Inspection{}, unknown: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				seen, err := quorumOf(t, c.nodes[:]...).Inspect(t.Context(), "k")
				if _, unknown := errors.AsType[*backend.QuorumError](err); unknown != c.unknown || err != nil != unknown {
					t.Fatalf("got %v, want an unknown outcome: %v", err, c.unknown)
				}
				if err == nil && seen != c.want {
					t.Errorf("got %+v, want %+v", seen, c.want)
				}
			})
		})
	}
}

// A node on which Describe fails remains in use for all other calls.
func TestFailedDescribeDoesNotSetNodesAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*inspectStub{{Backend: memory.New(nil)}, {Backend: memory.New(nil)}, {Backend: memory.New(nil)}}
		q := quorumOf(t, nodes...)
		held, err := q.Acquire(t.Context(), leaseFor("a"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if err := q.Renew(t.Context(), held); err != nil { // give the lease to all nodes
			t.Fatal(err)
		}
		synctest.Wait()
		by := backend.Holder{Host: "web-3"}
		if err := q.Describe(t.Context(), held, by); err != nil {
			t.Errorf("Describe: %v", err)
		}
		synctest.Wait()
		for _, n := range nodes {
			n.describeErr = errors.New("OOM command not allowed")
		}
		for range 10 {
			if err := q.Describe(t.Context(), held, by); err == nil {
				t.Fatal("Describe succeeded on no node")
			}
		}
		if err := q.Renew(t.Context(), held); err != nil {
			t.Errorf("Renew after descriptions that failed: %v", err)
		}
		if err := q.Release(t.Context(), held); err != nil {
			t.Errorf("Release after descriptions that failed: %v", err)
		}
	})
}

func TestInspectAndDescribeNeedNodeSupport(t *testing.T) {
	q := quorumOf(t, &modelServer{}, &modelServer{}, &modelServer{})
	_, err := q.Inspect(t.Context(), "k")
	if !errors.Is(err, errors.ErrUnsupported) || errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("Inspect: %v, want errors.ErrUnsupported", err)
	}
	if err := q.Describe(t.Context(), leaseFor("a"), backend.Holder{}); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Describe: %v, want errors.ErrUnsupported", err)
	}
}

// With real memory nodes instead of stubs, Inspect must report the holder and its token, and a free
// key after the release.
func TestInspectReportsTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := quorumOf(t, memory.New(nil), memory.New(&memory.Options{After: 4}), memory.New(nil))
		held, err := q.Acquire(t.Context(), leaseFor("a"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		by := backend.Holder{Host: "web-3"}
		if err := q.Describe(t.Context(), held, by); err != nil {
			t.Fatal(err)
		}
		seen, err := q.Inspect(t.Context(), held.Key)
		if err != nil || !seen.Held || seen.Token != held.Token || seen.Holder == nil || *seen.Holder != by {
			t.Errorf("got %+v, %v; want token %d and %+v", seen, err, held.Token, by)
		}
		if err := q.Release(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		if seen, err = q.Inspect(t.Context(), held.Key); err != nil || seen.Held {
			t.Errorf("after the release: %+v, %v", seen, err)
		}
	})
}
