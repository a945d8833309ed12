package redis_test

import (
	"context"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// disguises returns clients of other types that lead to one server.
func disguises(t *testing.T, addr string) map[string]goredis.UniversalClient {
	t.Helper()
	blocking, err := defaultClient(t, addr).AutoPipeline()
	if err != nil {
		t.Fatal(err)
	}
	async, err := defaultClient(t, addr).AsyncAutoPipeline()
	if err != nil {
		t.Fatal(err)
	}
	return map[string]goredis.UniversalClient{
		"a wrapper": wrapped{defaultClient(t, addr)}, "AutoPipeline": blocking, "AsyncAutoPipeline": async, "both": &wrapped{blocking},
	}
}

// wrapping is q for clients in a program's own type.
func (q queued) wrapping() queued {
	bare := q.client
	q.client = func(user, password string) goredis.UniversalClient { return wrapped{bare(user, password)} }
	return q
}

func TestWrappedClientsShareTheHandoffQueue(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		bare := newBackend(t, s.Client())
		for name, c := range disguises(t, s.Addr) {
			b := newBackend(t, c)
			held := mustAcquire(t, b, lease(name, 30*time.Second))
			first, second := lease(name, 30*time.Second), lease(name, 30*time.Second)
			got := queueWaiter(t, b, s.Look(), first)
			next := queueWaiter(t, bare, s.Look(), second)
			mustRelease(t, b, held)
			releaseShort(t, b, (<-got).of(t, first))
			releaseShort(t, bare, (<-next).of(t, second))
		}
	})
}

func TestQuorumOfWrappedClientsHasAQueue(t *testing.T) {
	for name, c := range disguises(t, redistest.Unused(t)) {
		queues := false
		q, err := redis.NewQuorum([]goredis.UniversalClient{c}, &redis.Options{Node: func(node backend.Backend) backend.Backend {
			queues = node.(*redis.Backend).Queues()
			return node
		}})
		if err != nil {
			t.Fatal(err)
		}
		closeWithin(t, q)
		if !queues {
			t.Errorf("%s: its node has no queue", name)
		}
	}
}

func TestWrappedClientNeedsNoRightsForTheQueue(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		as := user(t, []*redistest.Server{s}, slices.Concat(scriptRights, wakeRights, []string{"~*", "&*"})...)
		b := newBackend(t, wrapped{defaultClient(t, s.Addr, as)})
		held := mustAcquire(t, b, lease("k", 30*time.Second))
		want := lease("k", 30*time.Second)
		waited := make(chan error, 1)
		go func() {
			_, err := b.Wait(t.Context(), want)
			waited <- err
		}()
		eventually(t, "it waits outside the queue", func() bool {
			channel := redis.WakeChannel("k")
			return len(waited) > 0 || s.Look().PubSubNumSub(t.Context(), channel).Val()[channel] > 0
		})
		mustRelease(t, b, held)
		if err := <-waited; err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, mustAcquire(t, b, want))
	})
}

// renaming is a wrapper that puts a prefix before keys in Process alone.
type renaming struct{ *goredis.Client }

func (r renaming) Process(ctx context.Context, cmd goredis.Cmder) error {
	prefixHook("app:").rename(cmd)
	return r.Client.Process(ctx, cmd)
}

func TestRequestsGoThroughTheWrapper(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		mustAcquire(t, newBackend(t, renaming{defaultClient(t, s.Addr)}), lease("k", 30*time.Second))
		if s.Look().Exists(t.Context(), "app:k").Val() != 1 {
			t.Errorf("got the keys %q, want app:k", locks(t, s.Look()))
		}
	})
}
