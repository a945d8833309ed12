package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// cancelOnDoneContext is a context that is cancelled when its Done method is called.
type cancelOnDoneContext struct {
	context.Context
	end context.CancelFunc
}

func (c cancelOnDoneContext) Done() <-chan struct{} {
	c.end()
	return c.Context.Done()
}

// slowIdentityNode is a node whose Identity takes a millisecond.
type slowIdentityNode struct {
	backend.Backend
	asked atomic.Int32
}

func (n *slowIdentityNode) Identity(context.Context) (string, error) {
	time.Sleep(ms)
	n.asked.Add(1)
	return "", nil
}

// Close waits for the check of the nodes' identities, even if the call that started it has
// returned.
func TestCloseWaitsForIdentityCheck(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for range 20 {
		node := &slowIdentityNode{Backend: &modelServer{}}
		q, err := quorum.New([]backend.Backend{node}, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		_, _ = q.Acquire(cancelOnDoneContext{ctx, cancel}, leaseFor("a"))
		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if node.asked.Load() == 0 {
			t.Fatal("the node was still being asked after Close")
		}
	}
}

// Close waits for a call that has no request in flight at the moment.
func TestCloseWaitsForCallWithNoRequestInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q *quorum.Backend
		var closing, closed atomic.Bool
		aside := func(backend.NodeState) {
			closing.Store(true)
			go func() {
				if err := q.Close(context.Background()); err != nil {
					t.Error(err)
				}
				closed.Store(true)
			}()
			time.Sleep(ms)
		}
		q = newCluster(0, 0, 0).newClient(t, &quorum.Options{OnNode: aside}, func(node int, op string, l backend.Lease) messageFate {
			if closed.Load() {
				t.Errorf("node %d was asked to %s after Close", node, op)
			}
			return reachOnly(1, 2)(node, op, l)
		})
		for held := mustAcquire(t, q, "a"); !closing.Load(); time.Sleep(2 * time.Second) {
			held.Start = time.Now()
			if err := q.Renew(t.Context(), held); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// Close does not wait for calls of Wait. They end only when the nodes are closed, which happens
// after Close.
func TestCloseDoesNotWaitForAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueueQuorum(t, &queueNode{})
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = q.Wait(t.Context(), leaseFor("a"))
		}()
		synctest.Wait()
		begin := time.Now()
		if err := q.Close(t.Context()); err != nil || time.Since(begin) > 0 {
			t.Errorf("closed after %v (error %v)", time.Since(begin), err)
		}
		<-done
	})
}

// A failed Lock releases in the background, so its Release may begin at any point during Close. The
// Release may be carried out or refused, but it must not hang.
func TestReleasesMayBeginAtAnyMomentOfAClose(t *testing.T) {
	var nodes []backend.Backend
	for range 3 {
		nodes = append(nodes, memory.New(nil))
	}
	for range 200 {
		q, err := quorum.New(nodes, &quorum.Options{NodeTimeout: ms})
		if err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				for range 1000 {
					if errors.Is(q.Release(t.Context(), leaseFor(fmt.Sprint(i))), quorum.ErrClosed) {
						return
					}
				}
				t.Error("a closed quorum goes on to release")
			})
		}
		for range 2 {
			all.Go(func() {
				if err := q.Close(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	}
}

// While Close is waiting, Release still works, so that late grants can be undone. After Close has
// returned, the quorum sends nothing.
func TestQuorumAcceptsOnlyReleasesWhileClosing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(0, 0, 0)
		q := c.newClient(t, nil, func(int, string, backend.Lease) messageFate { return messageFate{requestDelay: 50 * ms} })
		ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
		defer cancel()
		if _, err := q.Acquire(ctx, leaseFor("a")); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want the deadline", err)
		}
		closed := make(chan error)
		go func() { closed <- q.Close(t.Context()) }()
		synctest.Wait()
		if _, err := q.Acquire(t.Context(), leaseFor("b")); !errors.Is(err, quorum.ErrClosed) {
			t.Errorf("acquire while it closes: got %v, want ErrClosed", err)
		}
		if err := q.Release(t.Context(), leaseFor("a")); err != nil {
			t.Errorf("release while it closes: %v", err)
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if n := c.lockedNodeCount(); n != 0 {
			t.Errorf("%d nodes hold a key, want none", n)
		}
		for op, verb := range callsByVerb(t, q, leaseFor("a")) {
			if err := verb(); !errors.Is(err, quorum.ErrClosed) {
				t.Errorf("%s after Close: got %v, want ErrClosed", op, err)
			}
		}
		if _, err := q.Wait(t.Context(), leaseFor("a")); !errors.Is(err, quorum.ErrClosed) {
			t.Errorf("wait after Close: got %v, want ErrClosed", err)
		}
	})
}

// Close succeeds on an idle quorum even if its context has ended, as it has in a program that was
// told to shut down.
func TestIdleQuorumClosesDespiteCancelledContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		q, err := quorum.New([]backend.Backend{memory.New(nil)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := q.Close(ctx); err != nil {
			t.Fatal(err)
		}
	}
}
