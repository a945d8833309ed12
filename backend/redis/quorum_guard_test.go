package redis_test

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// onThreeServers runs a test on three servers of each flavour. The test may kill them.
func onThreeServers(t *testing.T, test func(t *testing.T, s []*redistest.Server), args ...string) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		t.Parallel()
		test(t, redistest.Start(t, f, 3, args...))
	})
}

// SCRIPT FLUSH causes no quarantine: the script is loaded again within the call.
func TestScriptFlushCausesNoQuarantine(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		all := newQuorumClient(t, redis.Options{MaxTTL: 2 * time.Second}, s...)
		mustDeclareNew(t, all.Quorum)
		for range 3 {
			all.lockAndUnlockOnAll(t)
			for _, x := range s {
				if err := x.Client().ScriptFlush(t.Context()).Err(); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// With Options.Durable, a quorum uses a restarted node at once, and trusts the locks stored there.
// Without that option the node is quarantined.
func TestDurableServersCountAfterARestart(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		o := redis.Options{MaxTTL: 4 * time.Second}
		wary := newQuorumClient(t, o, s...)
		mustDeclareNew(t, wary.Quorum)
		o.Durable = true
		holder, next := newQuorumClient(t, o, s[0], nil, s[2]), newQuorumClient(t, o, s...)
		next.lockAndUnlockOnAll(t)
		mustAcquire(t, holder, newLease("k", o.MaxTTL))
		s[2].Restart()
		next.routes[0].redirect("")
		var e *quorum.UncountedError
		if _, err := next.Acquire(t.Context(), newLease("k", o.MaxTTL)); errors.As(err, &e) && e.Left > 0 {
			t.Errorf("got %v from a server that forgets nothing", err)
		}
		eventually(t, "the server counts", func() bool {
			l := newLease("other", time.Second)
			_, err := next.Acquire(t.Context(), l)
			next.Release(t.Context(), l)
			return err == nil
		})
		s[2].Restart()
		wary.routes[0].redirect("")
		_, _, told := wary.retryAcquire(t, "third", time.Second, time.Second)
		if told.quarantined[quorum.Recovering] == 0 {
			t.Errorf("without the operator's word: told %+v", told)
		}
	}, redistest.Durable()...)
}

func TestQuarantineOutlastsTheDefaultMaxTTL(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		o := &redis.Options{Logger: slog.New(slog.DiscardHandler), Quorum: quorum.Options{NodeTimeout: longTimeout}}
		q, err := redis.NewQuorum([]goredis.UniversalClient{s[0].Client(), s[1].Client(), s[2].Client()}, o)
		if err != nil {
			t.Fatal(err)
		}
		defer mustClose(t, q)
		began := time.Now()
		_, err = q.Acquire(t.Context(), newLease("k", time.Second))
		if lasts := backend.UnavailableFor(err) + time.Since(began); lasts < backend.MaxTTLOf(q) {
			t.Errorf("got %v, want a quarantine that outlasts a lease of %v", err, backend.MaxTTLOf(q))
		}
	})
}

// A quarantine must last for the largest MaxTTL of all clients, since a lost lock may have a longer
// TTL than this client allows.
func TestQuarantineUsesLargestMaxTTLOfAllClients(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		short := newQuorumClient(t, redis.Options{MaxTTL: time.Second}, s...)
		mustDeclareNew(t, short.Quorum)
		short.lockAndUnlockOnAll(t)
		long := redis.Options{MaxTTL: 20 * time.Second}
		newQuorumClient(t, long, s...).lockAndUnlockOnAll(t)
		short.lockAndUnlockOnAll(t) // learns the larger MaxTTL
		short.routes[0].redirect("")
		s[2].Restart()
		_, _, told := short.retryAcquire(t, "k", time.Second, time.Second)
		if told.maxLeft <= guard.QuarantineLength(time.Second) || told.maxLeft > guard.QuarantineLength(long.MaxTTL) {
			t.Errorf("told %+v, want to wait for the term of 20 s", told)
		}
	})
}

// Servers remember the largest MaxTTL, so lowering it later must not shorten a quarantine. That is
// why doc/stores/quorum.md tells users to choose MaxTTL before the first use.
func TestLoweredMaxTTLShortensNoQuarantine(t *testing.T) {
	const lowered = time.Minute
	for _, first := range []time.Duration{lowered, time.Hour} {
		t.Run("first "+first.String(), func(t *testing.T) {
			onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
				mustDeclareNew(t, newQuorumClient(t, redis.Options{MaxTTL: first}, s...).Quorum)
				for _, server := range s {
					server.Restart()
				}
				later := newQuorumClient(t, redis.Options{MaxTTL: lowered}, s...)
				left := later.awaitQuarantine(t)
				if left <= (first-lowered)/2 || left > guard.QuarantineLength(first) {
					t.Errorf("the quarantine lasts for %v, want about %v", left, guard.QuarantineLength(first))
				}
			}, redistest.Durable()...)
		})
	}
}

// awaitQuarantine tries to lock until a quarantine refuses it, and returns the time that is left.
func (p *quorumClient) awaitQuarantine(t *testing.T) (left time.Duration) {
	t.Helper()
	eventually(t, "the client learns of the quarantine", func() bool {
		_, err := p.Acquire(t.Context(), newLease("k", time.Second))
		left = backend.UnavailableFor(err)
		return left > 0
	})
	return left
}

func TestClientDoesNotCopyAMistakenMaxTTLToEmptiedNodes(t *testing.T) {
	usual, mistaken := redis.Options{MaxTTL: time.Hour}, redis.Options{MaxTTL: 24 * time.Hour}
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		mustDeclareNew(t, newQuorumClient(t, mistaken, s...).Quorum)
		running := newQuorumClient(t, usual, s...)
		running.lockAndUnlockOnAll(t)
		for _, server := range s {
			server.Restart()
		}
		eventually(t, "the running client marks every node, and judges by the largest MaxTTL", func() bool {
			left := running.awaitQuarantine(t)
			return left > guard.QuarantineLength(usual.MaxTTL) && !slices.ContainsFunc(s, lacksKey(guard.NodeRecordKey))
		})
		if got, want := newQuorumClient(t, usual, s...).awaitQuarantine(t), guard.QuarantineLength(usual.MaxTTL); got > want {
			t.Errorf("a new client got a quarantine of %v, want at most %v", got, want)
		}
	})
}

// These are the steps of "Lowering MaxTTL" in doc/stores/quorum.md.
func TestDeletingTheRecordsLowersMaxTTLAndKeepsLocks(t *testing.T) {
	usual, mistaken := redis.Options{MaxTTL: time.Second}, redis.Options{MaxTTL: 24 * time.Hour}
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		old := newQuorumClient(t, mistaken, s...)
		mustDeclareNew(t, old.Quorum)
		old.lockAndUnlockOnAll(t)
		awaitLockOnAll(mustAcquire(t, old, newLease("left behind", time.Hour)), s)

		mustClose(t, old.Quorum)
		for _, server := range s {
			if n, err := server.Client().Del(t.Context(), "distmutex:1:node\x00").Result(); n != 1 {
				t.Fatalf("DEL: got %d, %v, want 1", n, err)
			}
		}
		restarted := newQuorumClient(t, usual, s...)

		eventually(t, "the old lock is found held", func() bool {
			_, err := restarted.Acquire(t.Context(), newLease("left behind", time.Second))
			if err == nil {
				t.Fatal("the lock has two holders")
			}
			return errors.Is(err, backend.ErrHeld)
		})
		s[0].Restart()
		s[1].Restart()
		if _, at, told := restarted.retryAcquire(t, "k", time.Second, time.Minute); at.IsZero() || told.maxLeft > guard.QuarantineLength(usual.MaxTTL) {
			t.Errorf("let in at %v, told %+v, want a quarantine of at most %v", at, told, guard.QuarantineLength(usual.MaxTTL))
		}
	})
}

// This test documents a limit. A client can't learn another client's larger MaxTTL if only a
// restarted node and an unreachable node ever saw it, so its quarantine is too short. Operators
// must therefore raise MaxTTL on all clients before any client uses a longer TTL.
func TestQuarantineMissesAMaxTTLThatOnlyTheRestartedNodeKnew(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		short, long := redis.Options{MaxTTL: time.Second}, redis.Options{MaxTTL: 20 * time.Second}
		unaware, raised := newQuorumClient(t, short, nil, s[1], s[2]), newQuorumClient(t, long, nil, s[1], s[2])
		mustDeclareNew(t, newQuorumClient(t, short, s...).Quorum)
		unaware.lockAndUnlockOnAll(t)
		held := mustAcquire(t, newQuorumClient(t, long, s[0], nil, s[2]), newLease("k", long.MaxTTL))
		s[2].Restart()
		began := time.Now()
		_, at, _ := unaware.retryAcquire(t, "k", time.Second, time.Until(held.Until()))
		if at.IsZero() || at.Sub(began) < guard.QuarantineLength(short.MaxTTL) {
			t.Errorf("let in after %v: want a whole quarantine by the client's own clock", at.Sub(began))
		}
		if _, at, told := raised.retryAcquire(t, "k", time.Second, 2*time.Second); !at.IsZero() || told.maxLeft <= guard.QuarantineLength(short.MaxTTL) {
			t.Errorf("with MaxTTL raised: let in at %v, told %+v", at, told)
		}
	})
}

// A node that becomes a replica is set aside. The reason given is either that it is a replica, or
// that it does not answer, since go-redis keeps retrying on a replica for a while. When the node is
// a primary again, it may have lost locks.
func TestNodeThatBecomesAReplicaIsSetAside(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		var log logBuffer
		all := newQuorumClient(t, redis.Options{MaxTTL: time.Second, Logger: slog.New(slog.NewTextHandler(&log, nil))}, s...)
		mustDeclareNew(t, all.Quorum)
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("the log:\n%s", log.String())
			}
		})
		says := func(words ...string) {
			t.Helper()
			eventually(t, "the log says "+strings.Join(words, ", "), func() bool {
				// Allow time for the replica's error, which is delayed by go-redis's retries.
				time.Sleep(50 * time.Millisecond)
				all.lockAndUnlockOnMajority(t)
				return slices.ContainsFunc(strings.Split(log.String(), "\n"), func(line string) bool {
					return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) })
				})
			})
		}
		all.lockAndUnlockOnAll(t)
		makeReplicaOf(t, s[2], s[1].Addr)
		says("set aside", "node3")
		s[2].Client().Do(t.Context(), "replicaof", "no", "one")
		says("in use again", "node3")
	}, noSyncDelayArgs...)
}

func TestAddressThatMovesToAnotherMemberGetsNoSecondVote(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		all := newQuorumClient(t, redis.Options{MaxTTL: time.Second}, s...)
		mustDeclareNew(t, all.Quorum)
		all.lockAndUnlockOnAll(t)
		all.routes[0].redirect("")
		all.routes[2].redirect(s[1].Addr)
		got, at, told := all.retryAcquire(t, "k", time.Second, 2*guard.QuarantineLength(time.Second))
		if !at.IsZero() {
			t.Errorf("one server gave two votes of three: token %d, told %+v", got.Token, told)
		}
		want := newLease("k", time.Second)
		_, err := all.Acquire(t.Context(), want)
		if err == nil || !strings.Contains(err.Error(), "one server twice") {
			t.Errorf("got %v, want to be told of two addresses of one server", err)
		}
		all.Release(t.Context(), want)
		all.routes[2].redirect(s[2].Addr)
		if _, at, told := all.retryAcquire(t, "k", time.Second, 30*time.Second); at.IsZero() {
			t.Errorf("the server does not count again: %+v", told)
		}
	})
}

// A quorum uses servers that it has never seen only after a quarantine, or at once if they are
// declared new. DeclareNew succeeds only once, and only if all servers answer and are empty.
func TestNewServersCountAfterDeclareNewOrAQuarantine(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		o := redis.Options{MaxTTL: time.Second}
		all := newQuorumClient(t, o, s...)
		if err := s[1].Client().Set(t.Context(), "x", "1", 0).Err(); err != nil {
			t.Fatal(err)
		}
		if err := all.DeclareNew(t.Context()); !errors.Is(err, redis.ErrNotNew) || !strings.Contains(err.Error(), "node2") || strings.Contains(err.Error(), "node1") {
			t.Errorf("one has a key: got %v, want ErrNotNew of node2 alone", err)
		}
		for i, x := range s {
			if n := x.Client().Exists(t.Context(), guard.NodeRecordKey).Val(); n != 0 {
				t.Errorf("node %d was declared new, though not all of them are", i+1)
			}
		}
		s[1].Wipe()
		s[2].Freeze()
		if err := newQuorumClient(t, o, s[0], s[1], nil).DeclareNew(t.Context()); err == nil || errors.Is(err, redis.ErrNotNew) || !strings.Contains(err.Error(), "node3") {
			t.Errorf("one is away: got %v, want an error of node3 that is not ErrNotNew", err)
		}
		s[2].Thaw()
		if err := all.DeclareNew(t.Context()); err != nil {
			t.Fatal(err)
		}
		all.lockAndUnlockOnAll(t)
		if err := all.DeclareNew(t.Context()); !errors.Is(err, redis.ErrNotNew) {
			t.Errorf("the second time: got %v", err)
		}

		restarted := time.Now()
		for _, x := range s {
			x.Restart()
		}
		_, at, told := newQuorumClient(t, o, s...).retryAcquire(t, "k", time.Second, 30*time.Second)
		if at.Sub(restarted) < o.MaxTTL {
			t.Errorf("undeclared: restarted at %v, let in at %v, told %+v", restarted, at, told)
		}

		for _, x := range s {
			x.Restart()
		}
		o.MaxTTL = 10 * time.Minute // so that the quarantine can't end during a slow test run
		_, err := newQuorumClient(t, o, s...).Acquire(t.Context(), newLease("k", time.Minute))
		if left := backend.UnavailableFor(err); !errors.Is(err, backend.ErrUnavailable) || left <= 0 || !strings.Contains(err.Error(), "DeclareNew") {
			t.Errorf("undeclared: got %v for %v, want until when, and what helps", err, left)
		}
		if e, ok := errors.AsType[*quorum.UncountedError](err); !ok || e.Reason != quorum.Recovering {
			t.Errorf("undeclared: got %v, want the reason %q", err, quorum.Recovering)
		}
	})
}

// After a failover to a lagging replica and back, a server has lost its latest locks, although its
// process and its record are unchanged. It must still be quarantined.
func TestNodeThatFollowedItsOwnReplicaIsQuarantined(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		o := redis.Options{MaxTTL: 6 * time.Second}
		mustDeclareNew(t, newQuorumClient(t, o, s...).Quorum)
		holder, next := newQuorumClient(t, o, s[0], nil, s[2]), newQuorumClient(t, o, nil, s[1], s[2])
		next.lockAndUnlockOnAll(t)
		replica := redistest.Start(t, s[2].Flavour, 1, noSyncDelayArgs...)[0]
		makeReplicaOf(t, replica, s[2].Addr)
		// Stop the replication, so that the replica misses the lock that is taken next.
		replica.Client().Do(t.Context(), "replicaof", "no", "one")
		held := mustAcquire(t, holder, newLease("k", o.MaxTTL))
		makeReplicaOf(t, s[2], replica.Addr)
		s[2].Client().Do(t.Context(), "replicaof", "no", "one")
		_, at, told := next.retryAcquire(t, "k", o.MaxTTL, time.Until(held.Until())-100*time.Millisecond)
		if !at.IsZero() || told.quarantined[quorum.Recovering] == 0 {
			t.Errorf("let in %v before the end of the first hold, told %+v", held.Until().Sub(at), told)
		}
	}, noSyncDelayArgs...)
}
