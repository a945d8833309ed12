package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// distantNode adds network delays to a node of a quorum. The node's tokens follow the clock, as on
// Redis.
func distantNode(node backend.Backend) backend.Backend {
	d := backendtest.New(node)
	d.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		time.Sleep(networkDelay())
		defer func() { time.Sleep(networkDelay()) }()
		want.Token = max(want.Token, backend.Token(want.Start.UnixMicro()))
		return node.Acquire(ctx, want)
	})
	return d
}

func networkDelay() time.Duration { return 100*time.Microsecond + rand.N(200*time.Microsecond) }

// Callers that try at the same moment each get some of the nodes, and are all refused. One of them
// must still get the lock in the end. Otherwise a job that should run on exactly one machine would
// run on none.
func TestOneOfManyConcurrentTriesWinsAQuorum(t *testing.T) {
	const rounds, clients = 100, 8
	for _, nodes := range []int{3, 4, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stores := make([]backend.Backend, nodes)
				for i := range stores {
					stores[i] = memory.New(nil)
				}
				all := newQuorumSessions(t, stores, clients, nil)
				for round := range effort.Rounds(rounds) {
					if won := tryAtOnce(t, all, fmt.Sprint("job ", round)); won != 1 {
						t.Errorf("round %d: %d of %d have the lock", round, won, clients)
					}
				}
			})
		})
	}
}

// newFrozenNode returns a node that does not answer.
func newFrozenNode() backend.Backend {
	d := newDouble()
	d.OnRequest(func(ctx context.Context, _ backendtest.Call) error {
		<-ctx.Done()
		return ctx.Err()
	})
	return d
}

// An attempt takes long because one node does not answer. That must not make the pause before the
// retry equally long.
func TestSilentNodeDoesNotLengthenThePauseAfterASplitVote(t *testing.T) {
	for round := range 20 {
		synctest.Test(t, func(t *testing.T) {
			all := newQuorumSessions(t, []backend.Backend{memory.New(nil), memory.New(nil), newFrozenNode()}, 4, nil)
			begin := time.Now()
			won := tryAtOnce(t, all, fmt.Sprint("job ", round))
			if took := time.Since(begin); won != 1 || took > 1500*time.Millisecond {
				t.Errorf("%d have the lock after %v; want 1 soon after the node's time-out of 1s", won, took)
			}
		})
	}
}

// newQuorumSessions returns a session for each client of a quorum, with network delays to the
// nodes.
func newQuorumSessions(t *testing.T, nodes []backend.Backend, clients int, o *mutex.Options) (all []*mutex.Session) {
	for range clients {
		mine := make([]backend.Backend, len(nodes))
		for i := range mine {
			mine[i] = distantNode(nodes[i])
		}
		q, err := quorum.New(mine, nil)
		if err != nil {
			t.Fatal(err)
		}
		s, err := mutex.NewSession(q, o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			s.Close(context.Background())
			q.Close(context.Background())
		})
		all = append(all, s)
	}
	return all
}

// tryAtOnce calls TryLock in all sessions at nearly the same time, and returns how many succeeded.
// It does not unlock.
func tryAtOnce(t *testing.T, all []*mutex.Session, key string) (won int) {
	errs := make(chan error, len(all))
	for i, s := range all {
		go func() {
			time.Sleep(time.Duration(i) * 10 * time.Microsecond)
			errs <- s.Mutex(key).TryLock(t.Context())
		}()
	}
	for range all {
		switch err := <-errs; {
		case err == nil:
			won++
		case !errors.Is(err, mutex.ErrHeld):
			t.Error(err)
		}
	}
	return won
}
