package etcd_test

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/storereport"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// TestConformance normally uses one etcd member. In "make long" it uses three, and also lets one of
// them fail.
func TestConformance(t *testing.T) {
	if !effort.IsLong() {
		c := etcdtest.Start(t, etcdtest.Options{})
		conformance.Run(t, newHarness(c, c.Endpoints(), "one member"))
		return
	}
	// Take frequent snapshots to keep the log short. A new member that has to replay a long log
	// takes many seconds to start.
	c := etcdtest.Start(t, etcdtest.Options{Members: 3, Flags: []string{"--snapshot-count=1000", "--snapshot-catchup-entries=500"}})
	h := newHarness(c, c.Endpoints(), "three members")
	h.Faults.Minority = func(t testing.TB, _ backend.Backend) func() {
		m := c.Follower(t)
		m.Kill()
		return func() {
			m.Restart(t)
			m.Await(t)
		}
	}
	h.Faults.Forget = func(t testing.TB, _ backend.Backend) { c.Leader(t).Replace(t) }
	h.Dir = storereport.Dir(t, "etcd")
	conformance.Run(t, h)
}

func TestConformanceBehindProxy(t *testing.T) {
	effort.Long(t, "the contract behind etcd's gRPC proxy")
	c := etcdtest.Start(t, etcdtest.Options{})
	h := newHarness(c, []string{c.Proxy(t)}, "behind its gRPC proxy")
	// Skip the crash cases: the proxy reconnects with gRPC's own backoff, which can take up to two
	// minutes.
	h.Faults.Crash = nil
	conformance.Run(t, h)
}

func newHarness(c *etcdtest.Cluster, addrs []string, setup string) conformance.Harness {
	h := faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend {
		var endpoints []string
		for _, addr := range addrs {
			endpoints = append(endpoints, link.Proxy(addr))
		}
		b := newBackend(t, etcdtest.Connect(t, clientv3.Config{Endpoints: endpoints}), etcd.Options{})
		eventually(t, "the cluster answers", func() error { return b.Check(context.Background()) })
		return b
	})
	h.Faults.Crash = func(t testing.TB, _ backend.Backend) func() {
		for _, m := range c.Members {
			m.Kill()
		}
		return func() {
			for _, m := range c.Members {
				m.Restart(t)
			}
			for _, m := range c.Members {
				m.Await(t)
			}
		}
	}
	h.Faults.Deny = func(t testing.TB, _ backend.Backend) func() {
		do := func(_ any, err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		admin := etcdtest.Connect(t, clientv3.Config{Endpoints: c.Endpoints()})
		do(admin.UserAdd(t.Context(), "root", "root"))
		do(admin.UserGrantRole(t.Context(), "root", "root"))
		do(admin.AuthEnable(t.Context()))
		return func() {
			root := etcdtest.Connect(t, clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "root"})
			do(root.AuthDisable(t.Context()))
			do(admin.UserDelete(t.Context(), "root"))
		}
	}
	// etcd ends leases by the monotonic clock, and takes no token from a member's wall clock.
	h.Faults.NotApplicable = []string{"MoveClock"}
	h.Server, h.Wakes = c.Version+", "+setup, true
	h.Term, h.Late = time.Second, time.Second
	return h
}
