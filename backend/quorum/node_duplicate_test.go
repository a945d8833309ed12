package quorum_test

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// redirectableNode is a node whose address can be pointed at another server.
type redirectableNode struct {
	*backendtest.Double
	mu     sync.Mutex
	server *modelServer // nil if connections are refused
	name   string
	delay  time.Duration
}

func newRedirectableNode(name string) *redirectableNode {
	a := &redirectableNode{server: &modelServer{}, name: name}
	a.Double = backendtest.Through(nil, func(ctx context.Context, c backendtest.Call, _ backendtest.Grant) (backend.Lease, error) {
		s, _, err := a.dial()
		if err != nil {
			return backend.Lease{}, err
		}
		return c.To(ctx, s)
	})
	return a
}

func (a *redirectableNode) redirectTo(to *modelServer, name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.server, a.name = to, name
}

func (a *redirectableNode) dial() (*modelServer, string, error) {
	time.Sleep(a.delay)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.server == nil {
		return nil, "", errors.New("connection refused")
	}
	return a.server, a.name, nil
}

func (a *redirectableNode) Identity(context.Context) (string, error) {
	_, name, err := a.dial()
	return name, err
}

// newRedirectableQuorum returns a quorum of the servers x, y and z. The first node is slower than
// the second if firstIsSlower is set, and faster otherwise.
func newRedirectableQuorum(t *testing.T, firstIsSlower bool) (*quorum.Backend, [3]*redirectableNode) {
	t.Helper()
	nodes := [3]*redirectableNode{newRedirectableNode("x"), newRedirectableNode("y"), newRedirectableNode("z")}
	nodes[0].delay, nodes[1].delay = ms/4, ms/2
	if firstIsSlower {
		nodes[0].delay, nodes[1].delay = ms/2, ms/4
	}
	q, err := quorum.New([]backend.Backend{nodes[0], nodes[1], nodes[2]}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := q.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return q, nodes
}

// wantNoMajorityReachable checks that Acquire fails while only one server of three answers. The
// error must not be ErrHeld: the key is free, and the other servers can't be reached.
func wantNoMajorityReachable(t *testing.T, q *quorum.Backend) {
	t.Helper()
	for range 5 {
		l := leaseFor(rand.Text())
		if _, err := q.Acquire(t.Context(), l); err == nil || errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want that the others can't be reached", err)
		}
		_ = q.Release(t.Context(), l)
		time.Sleep(time.Second / 10)
	}
}

func TestOneServerHasOneVote(t *testing.T) {
	for name, late := range map[string]bool{"the second answers last": false, "the first answers last": true} {
		t.Run("an address is down, then leads to another node's server/"+name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newRedirectableQuorum(t, late)
				if err := q.Release(t.Context(), mustAcquire(t, q, "a")); err != nil {
					t.Fatal(err)
				}
				nodes[0].redirectTo(nil, "")
				nodes[2].redirectTo(nil, "")
				wantNoMajorityReachable(t, q)
				nodes[0].redirectTo(nodes[1].server, "y")
				wantNoMajorityReachable(t, q)
			})
		})
		t.Run("an address leads to another node's server at once/"+name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newRedirectableQuorum(t, late)
				if err := q.Release(t.Context(), mustAcquire(t, q, "a")); err != nil {
					t.Fatal(err)
				}
				nodes[2].redirectTo(nil, "")
				nodes[0].redirectTo(nodes[1].server, "y")
				l := leaseFor("b")
				if _, err := q.Acquire(t.Context(), l); err == nil {
					t.Error("granted by one server of three")
				}
			})
		})
		t.Run("two addresses of one server, of which one is silent at first/"+name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, nodes := newRedirectableQuorum(t, late)
				nodes[0].redirectTo(nil, "")
				nodes[2].redirectTo(nil, "")
				wantNoMajorityReachable(t, q)
				nodes[0].redirectTo(nodes[1].server, "y")
				wantNoMajorityReachable(t, q)
			})
		})
	}
}

// Two servers grant a lease, and then both of their addresses lead to one server. That server has
// only one vote, so Renew must fail.
func TestDuplicateServerHasOneVoteInRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newRedirectableQuorum(t, false)
		nodes[2].redirectTo(nil, "")
		held := mustAcquire(t, q, "a")
		nodes[0].redirectTo(nodes[1].server, "y")
		held.Start = time.Now()
		if err := q.Renew(t.Context(), held); err == nil {
			t.Error("renewed by one server of three")
		}
	})
}

// If a server moves to another node's address, its vote counts again, now as that node's vote.
func TestServerThatMovedToAnotherAddressCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, nodes := newRedirectableQuorum(t, false)
		if err := q.Release(t.Context(), mustAcquire(t, q, "a")); err != nil {
			t.Fatal(err)
		}
		x := nodes[0].server
		nodes[0].redirectTo(nil, "")
		nodes[1].redirectTo(nil, "")
		wantNoMajorityReachable(t, q)
		nodes[1].redirectTo(x, "x")
		time.Sleep(time.Second)
		mustAcquire(t, q, "g")
	})
}
