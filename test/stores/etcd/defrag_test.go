package etcd_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

func TestHoldsSurviveDefragmentation(t *testing.T) {
	t.Parallel()
	c := etcdtest.Start(t, etcdtest.Options{Members: 3})
	client := c.Client(t)
	eventually(t, "the database is larger than a stream's buffers", func() error {
		_, err := client.Put(t.Context(), "filler", strings.Repeat("x", 1<<20))
		return err
	})
	t.Run("Leader", func(t *testing.T) { testDefragmentationOfTheLeader(t, c) })
	t.Run("AtTheQuota", func(t *testing.T) { testDefragmentationAtTheQuota(t, c) })
}

// While the etcd leader is being defragmented, it answers no keep-alives. A writer, a reader and a
// waiter must then move their entries to new etcd leases, and survive the expiry of the old leases.
func testDefragmentationOfTheLeader(t *testing.T, c *etcdtest.Cluster) {
	ctx := t.Context()
	b := newBackend(t, c.Client(t), etcd.Options{Prefix: t.Name()})
	var writer, reader backend.Lease
	for held, want := range map[*backend.Lease]backend.Lease{&writer: newLease("held", longTTL), &reader: newReader()} {
		eventually(t, "a lock is granted", func() (err error) {
			*held, err = b.Acquire(ctx, want)
			return err
		})
	}
	turn := startWaiter(ctx, t, b, newLease("held", longTTL))
	term := c.Term(t)
	follower := memberClient(t, c.Follower(t))
	before, err := follower.Get(ctx, t.Name()+"/locks/", clientv3.WithPrefix())
	must(t, err)
	if len(before.Kvs) != 3 {
		t.Fatalf("got the entries %v, want three", before.Kvs)
	}
	renew := func() error { return errors.Join(b.Renew(ctx, writer), b.Renew(ctx, reader)) }

	finish := startDefragmentation(t, c.Leader(t))
	defer finish()
	eventually(t, "a write waits for the leader to apply it", func() error {
		_, err := follower.Grant(ctx, 60)
		return err
	})
	eventually(t, "the holders renew", renew)
	for _, old := range before.Kvs {
		eventually(t, "the entry has a new lease", func() error {
			now, err := follower.Get(ctx, string(old.Key))
			switch {
			case err != nil:
				return err
			case len(now.Kvs) == 0 || now.Kvs[0].Lease != old.Lease:
				return nil
			case now.Header.RaftTerm != term:
				t.Skip("not checked: a stalled leader, since the cluster has elected another")
			}
			return errors.New("the old one")
		})
		_, err := follower.Revoke(ctx, clientv3.LeaseID(old.Lease)) // simulate the lease's expiry
		must(t, err)
	}
	finish()

	eventually(t, "the holders renew afterwards", renew)
	if len(turn) > 0 {
		t.Fatalf("Wait has returned %+v beside the holder", <-turn)
	}
	if err := b.Release(ctx, writer); !backend.SentAgain(err) {
		must(t, err)
	}
	if next := awaitGrant(t, turn); next.Token <= writer.Token {
		t.Errorf("got token %d, want more than %d", next.Token, writer.Token)
	}
}

// A cluster that has reached its storage quota grants no new etcd leases. So doc/stores/etcd.md
// tells operators to make another member the leader before they defragment. This test follows that
// advice.
func testDefragmentationAtTheQuota(t *testing.T, c *etcdtest.Cluster) {
	effort.Long(t, "the defragmentation of a full cluster")
	ctx := t.Context()
	b := clusterBackend(t, c)
	held := acquireInCluster(t, c, b, newLease("held", longTTL))
	leader := c.Leader(t)
	follower := c.Follower(t)
	admin := memberClient(t, leader)
	status, err := admin.Status(ctx, follower.Addr)
	must(t, err)
	full := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: status.Header.MemberId}
	_, err = pb.NewMaintenanceClient(admin.ActiveConnection()).Alarm(ctx, full)
	must(t, err)

	_, err = admin.MoveLeader(ctx, status.Header.MemberId)
	must(t, err)
	defer startDefragmentation(t, leader)()
	_, err = b.Acquire(ctx, newLease("other", longTTL))
	wantError(t, "a new lock", err, backend.ErrFull)
	for range c.Members {
		eventually(t, "the holder renews", func() error { return b.Renew(ctx, held) })
	}
}

// memberClient returns a client that talks only to m, and has small stream buffers.
func memberClient(t *testing.T, m *etcdtest.Member) *clientv3.Client {
	return etcdtest.Connect(t, clientv3.Config{Endpoints: []string{m.Addr}, DialOptions: []grpc.DialOption{grpc.WithStaticStreamWindowSize(1 << 16)}})
}

// startDefragmentation begins a defragmentation that lasts until finish is called. It stalls the
// defragmentation by keeping a snapshot download open, since etcd can't replace its database during
// a download.
func startDefragmentation(t *testing.T, m *etcdtest.Member) (finish func()) {
	t.Helper()
	client := memberClient(t, m)
	download, endDownload := context.WithCancel(t.Context())
	t.Cleanup(endDownload)
	snapshot, err := pb.NewMaintenanceClient(client.ActiveConnection()).Snapshot(download, &pb.SnapshotRequest{})
	must(t, err)
	_, err = snapshot.Recv()
	must(t, err)

	done := make(chan error, 1)
	go func() {
		_, err := client.Defragment(t.Context(), m.Addr)
		done <- err
	}()
	eventually(t, "the defragmentation has begun", func() error {
		if !m.IsDefragmenting() {
			return errors.New("no sign of it")
		}
		return nil
	})
	return sync.OnceFunc(func() {
		if len(done) > 0 {
			t.Error("the defragmentation has ended too early")
		}
		endDownload()
		must(t, <-done)
	})
}
