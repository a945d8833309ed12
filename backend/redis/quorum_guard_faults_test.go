package redis_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// dataLossFault is a fault that makes the third of three servers lose a lock. A test calls prepare,
// takes the lock, and then injects the fault.
type dataLossFault struct {
	args      []string
	heldOnAll bool // the holder has the lock on all three servers
	// prepare returns a function that injects the fault. That function returns the server to which
	// the third node's address leads afterwards.
	prepare func(t *testing.T, s []*redistest.Server) (inject func() *redistest.Server)
}

func dataLossFaults() map[string]dataLossFault {
	return map[string]dataLossFault{
		"restart without data":                 {prepare: restartFault},
		"restart with older data":              {prepare: staleBackupFault, args: redistest.Durable()},
		"a majority, one wiped, one restarted": {prepare: wipeAndRestartFault},
		"all restart, one by one":              {prepare: rollingRestartFault, heldOnAll: true},
		"FLUSHALL":                             {prepare: wipeFault},
		"promotion of a replica that lagged":   {prepare: promotionFault},
		"resync from another server":           {prepare: resyncFault},
	}
}

func restartFault(_ *testing.T, s []*redistest.Server) func() *redistest.Server {
	return func() *redistest.Server { s[2].Restart(); return s[2] }
}

func wipeFault(_ *testing.T, s []*redistest.Server) func() *redistest.Server {
	return func() *redistest.Server { s[2].Wipe(); return s[2] }
}

// wipeAndRestartFault wipes one of the two servers that the rival can reach, and restarts the
// other.
func wipeAndRestartFault(_ *testing.T, s []*redistest.Server) func() *redistest.Server {
	return func() *redistest.Server { s[1].Wipe(); s[2].Restart(); return s[2] }
}

func rollingRestartFault(_ *testing.T, s []*redistest.Server) func() *redistest.Server {
	return func() *redistest.Server {
		for _, x := range s {
			x.Restart()
		}
		return s[2]
	}
}

// staleBackupFault restarts the server with the data that were on disk before the lock was taken.
func staleBackupFault(t *testing.T, s []*redistest.Server) func() *redistest.Server {
	c := s[2].Client()
	if err := c.Set(t.Context(), "older", "", 0).Err(); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(c.ConfigGet(t.Context(), "dir").Val()["dir"], "appendonlydir")
	backup := filepath.Join(t.TempDir(), "older")
	if err := os.CopyFS(backup, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return func() *redistest.Server {
		s[2].Kill()
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(dir, os.DirFS(backup)); err != nil {
			t.Fatal(err)
		}
		s[2].Restart()
		if n := c.DBSize(t.Context()).Val(); n == 0 {
			t.Error("the older data is not there: the fault was not the one meant")
		}
		return s[2]
	}
}

// noSyncDelayArgs are the arguments that make a server send its data to a replica without waiting
// for more replicas.
var noSyncDelayArgs = []string{"--repl-diskless-sync-delay", "0"}

func promotionFault(t *testing.T, s []*redistest.Server) func() *redistest.Server {
	replica := redistest.Start(t, s[2].Flavour, 1, noSyncDelayArgs...)[0]
	makeReplicaOf(t, replica, s[2].Addr)
	// Stop the replication, so that the replica misses all later writes.
	replica.Client().Do(t.Context(), "replicaof", "no", "one")
	return func() *redistest.Server { return replica }
}

func resyncFault(t *testing.T, s []*redistest.Server) func() *redistest.Server {
	other := redistest.Start(t, s[2].Flavour, 1, noSyncDelayArgs...)[0]
	return func() *redistest.Server {
		makeReplicaOf(t, s[2], other.Addr)
		s[2].Client().Do(t.Context(), "replicaof", "no", "one")
		return s[2]
	}
}

// makeReplicaOf makes one server a replica of another and waits until it is in sync.
func makeReplicaOf(t *testing.T, s *redistest.Server, addr string) {
	t.Helper()
	c := s.Client()
	host, port, _ := strings.Cut(addr, ":")
	if err := c.Do(t.Context(), "replicaof", host, port).Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the replica is in sync", func() bool {
		return strings.Contains(c.Info(t.Context(), "replication").Val(), "master_link_status:up")
	})
}

// One of three nodes loses a lock. Two rivals, which can't reach one of the other two nodes, then
// try for it: one rival has seen the servers before, and one has not. Both fail until the lock has
// expired. Without the guard, a rival gets the lock.
func TestForgetfulNodeDoesNotCount(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		for name, a := range dataLossFaults() {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				t.Run("guarded", func(t *testing.T) { a.runGuarded(t, f) })
				t.Run("control", func(t *testing.T) {
					effort.Long(t, "that the same faults make two holders without the guard")
					a.runUnguarded(t, f)
				})
			})
		}
	})
}

// stateAfterFault holds the lease that a server has lost, and the rival clients that try to acquire
// the same key.
type stateAfterFault struct {
	held              backend.Lease
	rival, freshRival *quorumClient // only rival has seen the servers before
}

// Tests begin with minTrialTerm, and double the term up to maxTrialTerm if the machine is too slow.
const (
	minTrialTerm = 1500 * time.Millisecond
	maxTrialTerm = 32 * time.Second
)

// setUpAndInject starts the servers and clients, takes the lock, and injects the fault.
func (a dataLossFault) setUpAndInject(t *testing.T, f redistest.Flavour, o redis.Options) (s stateAfterFault) {
	t.Helper()
	servers := redistest.Start(t, f, 3, append(a.args, noSyncDelayArgs...)...)
	all := newQuorumClient(t, o, servers...)
	mustDeclareNew(t, all.Quorum)
	holder := all
	if !a.heldOnAll {
		holder = newQuorumClient(t, o, servers[0], nil, servers[2])
	}
	s.rival, s.freshRival = newQuorumClient(t, o, servers...), newQuorumClient(t, o, servers...)
	s.rival.lockAndUnlockOnAll(t)
	inject := a.prepare(t, servers)
	s.held = acquireShortLease(t, holder, "k", o.MaxTTL)
	if a.heldOnAll {
		// Ignore a failure here: the caller then repeats the test with a longer term.
		awaitLockOnAll(s.held, servers)
	}
	third := inject()
	for _, p := range []*quorumClient{s.rival, s.freshRival} {
		p.routes[2].redirect(third.Addr)
		if !a.heldOnAll {
			p.routes[0].redirect("")
		}
	}
	return s
}

func (a dataLossFault) runGuarded(t *testing.T, f redistest.Flavour) {
	var s stateAfterFault
	o := redis.Options{MaxTTL: minTrialTerm}
	for {
		s = a.setUpAndInject(t, f, o)
		if time.Until(s.held.Until()) > o.MaxTTL/2 {
			break
		}
		if o.MaxTTL *= 2; o.MaxTTL > maxTrialTerm {
			t.Fatal("the fault took so long that the test shows nothing")
		}
	}
	until := s.held.Until()
	var others sync.WaitGroup
	others.Go(func() {
		if _, at, _ := s.freshRival.retryAcquire(t, "k", o.MaxTTL, time.Until(until)-100*time.Millisecond); !at.IsZero() && at.Before(until) {
			t.Error("two holders: a process that was never there was let in")
		}
	})
	defer others.Wait()
	got, at, told := s.rival.retryAcquire(t, "k", o.MaxTTL, 2*guard.QuarantineLength(o.MaxTTL)+20*time.Second)
	switch {
	case at.IsZero():
		t.Fatalf("it never counted again: %+v", told)
	case at.Before(until):
		t.Errorf("two holders: the second was let in %v before the end of the first", until.Sub(at))
	case got.Token <= s.held.Token:
		t.Errorf("token %d after %d", got.Token, s.held.Token)
	}
	if told.quarantined[quorum.Recovering] == 0 || told.maxLeft <= 0 || told.maxLeft > guard.QuarantineLength(o.MaxTTL) {
		t.Errorf("got %+v, want to be told that the node is recovering, and for how long", told)
	}
	t.Logf("let in %v after the end of the first hold; %+v", at.Sub(until), told)
}

// runUnguarded checks that the fault leads to two holders without the guard.
func (a dataLossFault) runUnguarded(t *testing.T, f redistest.Flavour) {
	for term := minTrialTerm; term <= maxTrialTerm; term *= 2 {
		s := a.setUpAndInject(t, f, redis.Options{MaxTTL: term, Unguarded: true})
		until := s.held.Until()
		if _, at, _ := s.rival.retryAcquire(t, "k", term, time.Until(until)); !at.IsZero() && at.Before(until) {
			return
		}
	}
	t.Error("no two holders even without the guard: the test shows nothing")
}
