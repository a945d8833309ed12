package etcd

import (
	"context"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestStalledLeader(t *testing.T) {
	keepAlive := func(t *testing.T, c *cluster, limit time.Duration, want error) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		_, err := c.keepAlive(ctx, 1, 0)
		wantErrorIs(t, "a keep-alive", err, want)
	}
	keepManyAlive := func(t *testing.T, c *cluster, want error) {
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() { keepAlive(t, c, time.Hour, want) })
		}
		all.Wait()
	}
	runInBubble(t, "gets only single tries until it answers", func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(errSilence, errSilence), ttl: 10}
		c := m.connect(t, "a:1")
		keepAlive(t, c, testTimeout/3, errNoKeepAlive)
		keepManyAlive(t, c, errNoKeepAlive)
		time.Sleep(testTimeout)
		keepManyAlive(t, c, errNoKeepAlive)
		if got := m.requests.Load(); got != 2 {
			t.Errorf("got %d requests, want the first and one try", got)
		}
		time.Sleep(testTimeout)
		keepAlive(t, c, time.Hour, nil)
		keepManyAlive(t, c, nil)
	})
	runInBubble(t, "leaves a short term time for its writes", func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(errSilence)}
		keepAlive(t, m.connect(t, "a:1"), testTimeout/5, errNoKeepAlive)
	})
	runInBubble(t, "costs no link", func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(errSilence, errSilence, errSilence)}
		c := m.connect(t, "a:1", "b:1", "c:1")
		keepAlive(t, c, time.Hour, errNoKeepAlive)
		if c.links.dials > 0 {
			t.Errorf("got %d new connections, want none", c.links.dials)
		}
	})
	runInBubble(t, "is asked again if the cluster is full", func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(errSilence, rpctypes.ErrGRPCNoSpace), ttl: 10}
		c := m.connect(t, "a:1")
		keepAlive(t, c, time.Hour, errNoKeepAlive)
		_, err := c.grantLease(t.Context(), 10)
		wantErrorIs(t, "a new lease", err, rpctypes.ErrNoSpace)
		keepAlive(t, c, time.Hour, nil)
	})
	runInBubble(t, "is not one frozen member", func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(errSilence), ttl: 10}
		keepAlive(t, m.connect(t, "a:1", "b:1", "c:1"), time.Hour, nil)
	})
	runInBubble(t, "is not an impatient caller", func(t *testing.T) {
		m := &fakeEtcdServer{answer: answersInOrder(errSilence), ttl: 10}
		c := m.connect(t, "a:1")
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := c.keepAlive(ctx, 1, 0); err == nil {
			t.Error("a keep-alive without an answer has succeeded")
		}
		keepAlive(t, c, time.Hour, nil)
	})
	runInBubble(t, "is not a slow cluster", func(t *testing.T) {
		m := &fakeEtcdServer{ttl: 10, answer: func(context.Context, int) error {
			time.Sleep(testTimeout / 3)
			return nil
		}}
		c := m.connect(t, "a:1")
		_, _, err := c.txn(t.Context(), &pb.TxnRequest{})
		wantErrorIs(t, "the read of a renewal", err, nil)
		keepAlive(t, c, time.Hour, nil)
	})
}
