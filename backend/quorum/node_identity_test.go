package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// identityDouble is a node that says which server it reaches.
type identityDouble struct {
	*backendtest.Double
	mu   sync.Mutex
	name string
	err  error
}

func newIdentityDouble(name string, b backend.Backend) *identityDouble {
	return &identityDouble{Double: backendtest.New(b), name: name}
}

func (n *identityDouble) Identity(context.Context) (string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.name, n.err
}

func (n *identityDouble) acquireCount() int { return len(n.Calls(backendtest.Acquire)) }

func TestTwoAddressesOfOneServerAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one := memory.New(nil)
		a, b, c := newIdentityDouble("x", one), newIdentityDouble("y", memory.New(nil)), newIdentityDouble("x", one)
		q, err := quorum.New([]backend.Backend{a, b, c}, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = q.Acquire(t.Context(), leaseFor("a"))
		var invalid *backend.InvalidError
		if !errors.As(err, &invalid) || !strings.Contains(err.Error(), "node 0 and node 2") {
			t.Errorf("got %v, want an *InvalidError that names both", err)
		}
		if a.acquireCount()+b.acquireCount()+c.acquireCount() != 0 {
			t.Error("an acquire was sent to a quorum that is none")
		}
		c.mu.Lock()
		c.name, c.Inner = "z", memory.New(nil)
		c.mu.Unlock()
		mustAcquire(t, q, "b")
	})
}

// A node is down at first, and later turns out to reach the same server as another node. It does
// not count, and the other nodes keep working.
func TestDuplicateServerDetectedLateDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newIdentityDouble("x", memory.New(nil)), newIdentityDouble("y", memory.New(nil))
		c := newIdentityDouble("x", a.Inner)
		c.err = errors.New("connection refused")
		q, err := quorum.New([]backend.Backend{a, b, c}, nil)
		if err != nil {
			t.Fatal(err)
		}
		got := mustAcquire(t, q, "a")
		if err := q.Release(t.Context(), got); err != nil {
			t.Fatal(err)
		}
		c.mu.Lock()
		c.err = nil
		c.mu.Unlock()
		time.Sleep(time.Second)
		for i := range 10 {
			got := mustAcquire(t, q, fmt.Sprint("b", i))
			if err := q.Release(t.Context(), got); err != nil {
				t.Fatal(err)
			}
		}
		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if c.acquireCount() != 0 {
			t.Errorf("the twin was asked %d times", c.acquireCount())
		}
	})
}

// OnNode must report a node whose Identity call fails, with the error, even if the node still
// answers Release calls. A replica is such a node: it answers a Release when it has nothing to
// release.
func TestOnNodeReportsIdentityFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := newIdentityDouble("x", memory.New(nil)), newIdentityDouble("y", memory.New(nil)), newIdentityDouble("z", memory.New(nil))
		c.err = errors.New("it is a replica")
		var told []backend.NodeState
		q, err := quorum.New([]backend.Backend{a, b, c}, &quorum.Options{OnNode: func(s backend.NodeState) { told = append(told, s) }})
		if err != nil {
			t.Fatal(err)
		}
		cycles := func() {
			for i := range 10 {
				got := mustAcquire(t, q, fmt.Sprint(i))
				time.Sleep(5 * ms) // give the quorum time to ask all nodes
				if err := q.Release(t.Context(), got); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			synctest.Wait() // let the background requests finish
		}
		cycles()
		if len(told) != 1 || !told[0].Aside || !errors.Is(told[0].Err, c.err) {
			t.Errorf("told %v, want once that it is set aside as it is a replica", told)
		}
		c.mu.Lock()
		c.err = nil
		c.mu.Unlock()
		cycles()
		if len(told) != 2 || told[1].Aside || c.acquireCount() == 0 {
			t.Errorf("told %v, and asked %d times, want that it is back", told, c.acquireCount())
		}
		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

// slowlyIdentified is a remoteNode that takes a round trip to name its server.
type slowlyIdentified struct{ *remoteNode }

func (r slowlyIdentified) Identity(ctx context.Context) (string, error) {
	return callRemote(ctx, r.remoteNode, func(context.Context, *memory.Backend) (string, error) { return r.id, nil })
}

func TestFirstLockBesideASickNode(t *testing.T) {
	const grace, slow = time.Second / 8, 400 * ms
	for name, c := range map[string]struct {
		prepare  func(nodes []*remoteNode)
		wantTook time.Duration
	}{
		"it does not wait for a frozen node": {func(nodes []*remoteNode) { nodes[0].freeze() }, grace + 2*ms},
		"it uses a slow node against an orphan": {func(nodes []*remoteNode) {
			nodes[0].setDelay(slow)
			_, _ = nodes[1].store.Acquire(context.Background(), leaseFor("orphan"))
		}, grace + ms + 2*slow},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := newRemoteNodes(3)
				var members []backend.Backend
				for _, n := range nodes {
					n.setDelay(ms)
					members = append(members, slowlyIdentified{n})
				}
				c.prepare(nodes)
				q, err := quorum.New(members, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer q.Close(t.Context())
				begun := time.Now()
				mustAcquire(t, q, "first")
				if took := time.Since(begun); took > c.wantTook {
					t.Errorf("the first lock took %v, want at most %v", took, c.wantTook)
				}
			})
		})
	}
}

func TestSlowSecondAddressOfAServerIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newRemoteNodes(2)
		twin := &remoteNode{id: nodes[0].id, store: nodes[0].store, delay: 200 * ms}
		told := make(chan backend.NodeState, 100)
		members := []backend.Backend{slowlyIdentified{nodes[0]}, slowlyIdentified{nodes[1]}, slowlyIdentified{twin}}
		q, err := quorum.New(members, &quorum.Options{OnNode: func(s backend.NodeState) { told <- s }})
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close(t.Context())
		for i := range 10 {
			if err := q.Release(t.Context(), mustAcquire(t, q, fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if len(told) != 1 {
			t.Fatalf("OnNode was called %d times, want once", len(told))
		}
		if s := <-told; !s.Aside || !strings.Contains(fmt.Sprint(s.Err), "one server twice") {
			t.Errorf("got %+v, want that the duplicate is set aside", s)
		}
	})
}
