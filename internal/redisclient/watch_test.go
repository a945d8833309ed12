package redisclient_test

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// scripts/test.sh oldest runs these tests with the go-redis that users get, so they have to be short ones.

// wantTransactions checks that a transaction of c writes its key, unless another client writes it first.
func wantTransactions(t *testing.T, c goredis.UniversalClient, other *goredis.Client) {
	t.Helper()
	ctx := t.Context()
	for _, want := range []struct {
		err   error
		value string
	}{{nil, "ours"}, {goredis.TxFailedErr, "theirs"}} {
		err := redisclient.Watch(ctx, c, func(tx *goredis.Tx) error {
			if want.err != nil {
				other.Set(ctx, "k", "theirs", 0)
			}
			_, err := tx.TxPipelined(ctx, func(p goredis.Pipeliner) error { return p.Set(ctx, "k", "ours", 0).Err() })
			return err
		}, "k")
		if got := other.GetDel(ctx, "k").Val(); !errors.Is(err, want.err) || got != want.value {
			t.Errorf("got %q and the error %v, want %q and %v", got, err, want.value, want.err)
		}
	}
}

// streamingNodes is an option NewClient that gives each node the streaming credentials of s.
func streamingNodes(s *redistest.Server) func(*goredis.Options) *goredis.Client {
	stream := s.Logins()["StreamingCredentialsProvider"].StreamingCredentialsProvider
	return func(o *goredis.Options) *goredis.Client {
		o.StreamingCredentialsProvider, o.ConnMaxLifetime = stream, time.Nanosecond
		return goredis.NewClient(o)
	}
}

func TestWatchLogsInWithStreamingCredentials(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	o := s.Logins()["StreamingCredentialsProvider"]
	o.ConnMaxLifetime = time.Nanosecond // so that each transaction has to log in
	single := goredis.NewClient(o)
	defer single.Close()
	piped, err := single.AutoPipeline()
	if err != nil {
		t.Fatal(err)
	}
	ring := goredis.NewRing(&goredis.RingOptions{Addrs: map[string]string{"only": s.Addr}, NewClient: streamingNodes(s)})
	defer ring.Close()
	for name, c := range map[string]goredis.UniversalClient{
		"Client": single, "wrapper": pointerWrapper{single}, "AutoPipeliner": piped, "wrapped AutoPipeliner": interfaceWrapper{piped}, "Ring": ring,
	} {
		t.Run(name, func(t *testing.T) { wantTransactions(t, c, s.Look()) })
	}
}

func TestWatchWithStreamingCredentialsFollowsAMovedSlot(t *testing.T) {
	cluster := redistest.StartCluster(t, redistest.Redis8, 2, 0)
	cluster.Masters[1].Logins()
	newNode := streamingNodes(cluster.Masters[0])
	learning := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: redistest.Addrs(cluster.Masters), NewClient: newNode})
	defer learning.Close()
	firstSlots := []goredis.ClusterSlot{
		{Start: 0, End: 8191, Nodes: []goredis.ClusterNode{{Addr: cluster.Masters[0].Addr}}},
		{Start: 8192, End: 16383, Nodes: []goredis.ClusterNode{{Addr: cluster.Masters[1].Addr}}},
	}
	stale := goredis.NewClusterClient(&goredis.ClusterOptions{
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) { return firstSlots, nil }, NewClient: newNode,
	})
	defer stale.Close()

	wantTransactions(t, learning, cluster.Owner("k").Look())
	move := cluster.Migrate("k")
	move.End()
	wantTransactions(t, learning, move.To.Look())
	wantTransactions(t, stale, move.To.Look())
}
