package redis_test

// This file tests what happens while an operator replaces the nodes of a cluster. Most tests script
// the slot map, and let single servers stand for the nodes.

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// scriptedCluster is a client of a cluster with one primary, whose address the test sets.
type scriptedCluster struct {
	*goredis.ClusterClient
	primary atomic.Pointer[string] // the slot map is empty if the address is
	loads   atomic.Int32           // how often the client has asked for the slot map
}

func newScriptedCluster(t *testing.T, primary string, seeds ...string) *scriptedCluster {
	c := new(scriptedCluster)
	c.primary.Store(&primary)
	o := longTimeoutClusterOptions(seeds...)
	o.DialerRetries = 1
	o.DisableRoutingPolicies = true
	o.ClusterStateReloadInterval = time.Hour
	o.ClusterSlots = func(context.Context) ([]goredis.ClusterSlot, error) {
		c.loads.Add(1)
		addr := *c.primary.Load()
		if addr == "" {
			return nil, nil
		}
		return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: addr}}}}, nil
	}
	c.ClusterClient = goredis.NewClusterClient(o)
	t.Cleanup(func() { c.Close() })
	return c
}

// clusterPaths make a call for each path by which a request reaches a cluster. Each call succeeds on
// a server that has the lease held.
var clusterPaths = map[string]func(t *testing.T, c *goredis.ClusterClient, held backend.Lease) func(context.Context) error{
	"script": func(t *testing.T, c *goredis.ClusterClient, held backend.Lease) func(context.Context) error {
		b := newBackend(t, c)
		return func(ctx context.Context) error { _, err := b.Inspect(ctx, held.Key); return err }
	},
	"wrapped": func(t *testing.T, c *goredis.ClusterClient, held backend.Lease) func(context.Context) error {
		b := newBackend(t, wrappedClient{c})
		return func(ctx context.Context) error { _, err := b.Inspect(ctx, held.Key); return err }
	},
	"transaction": func(t *testing.T, c *goredis.ClusterClient, held backend.Lease) func(context.Context) error {
		b := newQuietBackend(t, c, redis.Options{Plain: true})
		return func(ctx context.Context) error { return b.Renew(ctx, held) }
	},
	"token": func(t *testing.T, c *goredis.ClusterClient, held backend.Lease) func(context.Context) error {
		tokens, _ := redis.NewTokens(c)
		return func(ctx context.Context) error { _, err := tokens.Next(ctx, held.Key, 0); return err }
	},
}

// storePlainLease returns a lease that s has stored.
func storePlainLease(t *testing.T, s *redistest.Server) backend.Lease {
	held := newLease("k", time.Minute/2)
	mustRun(t, s, "set", held.Key, held.Owner, "ex", 3600)
	return held
}

func TestStaleSlotMapIsReloadedOnEveryPath(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		held := storePlainLease(t, s)
		emptied := redistest.Start(t, s.Flavour, 1, "--cluster-enabled", "yes")[0]
		for fault, stale := range map[string]string{"stopped node": redistest.Unused(t), "emptied node": emptied.Addr, "empty map": ""} {
			for path, newCall := range clusterPaths {
				t.Run(fault+"/"+path, func(t *testing.T) {
					t.Parallel()
					c := newScriptedCluster(t, stale, emptied.Addr)
					call := newCall(t, c.ClusterClient, held)
					if err := call(t.Context()); !errors.Is(err, backend.ErrUnavailable) {
						t.Fatalf("got %v, want ErrUnavailable", err)
					}
					c.primary.Store(&s.Addr)
					eventually(t, "the call reaches the new primary", func() bool {
						err := call(t.Context())
						if err != nil && !errors.Is(err, backend.ErrUnavailable) {
							t.Fatalf("got %v, want nil or ErrUnavailable", err)
						}
						return err == nil
					})
				})
			}
		}
	})
}

func TestHealthyClusterIsAskedForItsSlotsOnce(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		held := storePlainLease(t, s)
		c := newScriptedCluster(t, s.Addr, s.Addr)
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		for path, newCall := range clusterPaths {
			call := newCall(t, c.ClusterClient, held)
			if err := call(t.Context()); err != nil {
				t.Errorf("%s: %v", path, err)
			}
			if err := call(cancelled); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: got %v, want Canceled", path, err)
			}
		}
		wantRefusedAsNode(t, c.ClusterClient, "several servers") // the guard makes a request that go-redis refuses
		if got := c.loads.Load(); got != 1 {
			t.Errorf("the slot map was loaded %d times, want once", got)
		}
	})
}

// A reload may ask the node that has left the cluster. A holder's renewals then fail only until the
// next reload, which they bring about.
func TestHolderSurvivesAnEmptySlotMap(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for _, plain := range []bool{false, true} {
			c := newScriptedCluster(t, s.Addr)
			b := newQuietBackend(t, c.ClusterClient, redis.Options{Plain: plain})
			held, err := b.Acquire(t.Context(), newLease("k", time.Minute/2))
			if err != nil {
				t.Fatal(err)
			}
			c.primary.Store(new(""))
			// ForEachMaster reloads the map before it returns.
			if err := c.ForEachMaster(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			c.primary.Store(&s.Addr)
			eventually(t, "a renewal succeeds", func() bool {
				err := b.Renew(t.Context(), held)
				if err != nil && !errors.Is(err, backend.ErrUnavailable) {
					t.Fatalf("got %v, want nil or ErrUnavailable", err)
				}
				return err == nil
			})
			mustRelease(t, b, held)
		}
	})
}

func TestListWithAnEmptySlotMapIsAnOutage(t *testing.T) {
	t.Parallel()
	c := newScriptedCluster(t, "", redistest.Unused(t))
	if got, err := newBackend(t, c.ClusterClient).List(t.Context(), ""); !errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("got %v and %v, want ErrUnavailable", got, err)
	}
}

func TestScriptThatCannotWriteWhileTheClusterIsDownIsAnOutage(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		s := redistest.Start(t, f, 1, "--cluster-enabled", "yes", "--cluster-allow-reads-when-down", "yes")[0]
		mustRun(t, s, "cluster", "addslotsrange", 1, 16383) // one slot is missing, so the cluster is down
		b := newBackend(t, newScriptedCluster(t, s.Addr, s.Addr).ClusterClient)
		_, err := b.Acquire(t.Context(), newLease("k", time.Second))
		if !errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), "cluster is down") {
			t.Errorf("got %v, want ErrUnavailable because the cluster is down", err)
		}
	})
}
