package redis_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// wrappedClients returns each kind of wrapped client for the server at addr, by name.
func wrappedClients(t *testing.T, addr string) map[string]goredis.UniversalClient {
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
		"a wrapper": wrappedClient{defaultClient(t, addr)}, "AutoPipeline": blocking, "AsyncAutoPipeline": async, "both": &wrappedClient{blocking},
	}
}

// withWrappedClients returns a copy of q that puts each client in a wrappedClient.
func (q hintedRig) withWrappedClients() hintedRig {
	bare := q.client
	q.client = func(user, password string) goredis.UniversalClient { return wrappedClient{bare(user, password)} }
	return q
}

// In earlier versions of distmutex, wrapped clients are Unordered. So the queue that wrapped
// clients use must not shut out Unordered clients.
func TestWrappedClientQueueLetsUnorderedClientsPass(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		q := hintedRig{[]*redistest.Server{s}, func() *redistest.Server { return s }, func(user, password string) goredis.UniversalClient {
			return defaultClient(t, s.Addr, func(o *goredis.Options) { o.Username, o.Password = user, password })
		}}
		q.withWrappedClients().runNonBatchTests(t)
	})
}

func TestEachKindOfWrappedClientQueues(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		q := hintedRig{primary: func() *redistest.Server { return s }}
		for name, c := range wrappedClients(t, s.Addr) {
			q.client = func(_, _ string) goredis.UniversalClient { return c }
			q.reserve(t, name)
		}
	})
}

// In earlier versions of distmutex, wrapped clients yield to queued waiters but never join the
// queue, so a queue would starve them. A quorum of wrapped clients must therefore have none.
func TestQuorumOfWrappedClientsHasNoQueue(t *testing.T) {
	for name, c := range wrappedClients(t, redistest.Unused(t)) {
		queues := true
		q, err := redis.NewQuorum([]goredis.UniversalClient{c}, &redis.Options{Node: func(node backend.Backend) backend.Backend {
			queues = node.(*redis.Backend).Queues()
			return node
		}})
		if err != nil {
			t.Fatal(err)
		}
		mustClose(t, q)
		if queues {
			t.Errorf("%s: its node has a queue", name)
		}
	}
}

func TestWrappedClientNeedsNoRightsForTheQueue(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		as := createUser(t, []*redistest.Server{s}, slices.Concat(scriptRights, wakeRights, []string{"~*", "&*"})...)
		b := newBackend(t, wrappedClient{defaultClient(t, s.Addr, as)})
		held := mustAcquire(t, b, newLease("k", 30*time.Second))
		want := newLease("k", 30*time.Second)
		waited := make(chan error, 1)
		go func() {
			var err error
			want, err = waitAndAcquire(t.Context(), b, want)
			waited <- err
		}()
		eventually(t, "the server has refused the queue", func() bool {
			refusals := s.Look().ACLLog(t.Context(), 128).Val()
			return slices.ContainsFunc(refusals, func(r *goredis.ACLLogEntry) bool { return r.Object == "zrank" })
		})
		for _, key := range s.Look().Keys(t.Context(), "*").Val() {
			if s.Look().Type(t.Context(), key).Val() == "zset" {
				t.Errorf("the refused waiter has left an entry in %q", key)
			}
		}
		mustRelease(t, b, held)
		if err := <-waited; err != nil {
			t.Fatal(err)
		}
		mustRelease(t, b, want)
	})
}

// An AutoPipeliner measures each command that it gets through Process. That must not count as a
// write, or each release would look like a repetition, whose ErrLost a session has to ignore.
func TestAutoPipelinerSendsEachRequestOnce(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		clients := wrappedClients(t, s.Addr)
		for _, name := range []string{"AutoPipeline", "AsyncAutoPipeline"} {
			b := newBackend(t, clients[name])
			held := mustAcquire(t, b, newLease(name, 30*time.Second))
			s.Look().Set(t.Context(), name, "another owner", time.Minute)
			err := b.Release(t.Context(), held)
			if _, repeated := errors.AsType[backend.RepeatedError](err); repeated || !errors.Is(err, backend.ErrLost) {
				t.Errorf("%s: got %v (repeated: %v), want a plain ErrLost", name, err, repeated)
			}
		}
	})
}

// prefixingClient is a wrapper that prefixes keys, but only in its Process method.
type prefixingClient struct{ *goredis.Client }

func (r prefixingClient) Process(ctx context.Context, cmd goredis.Cmder) error {
	prefixHook("app:").rename(cmd)
	return r.Client.Process(ctx, cmd)
}

func TestRequestsGoThroughTheWrapper(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		mustAcquire(t, newBackend(t, prefixingClient{defaultClient(t, s.Addr)}), newLease("k", 30*time.Second))
		if s.Look().Exists(t.Context(), "app:k").Val() != 1 {
			t.Errorf("got the keys %q, want app:k", lockKeys(t, s.Look()))
		}
	})
}
