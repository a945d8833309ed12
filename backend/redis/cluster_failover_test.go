package redis_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A primary dies with one lock that has reached its replica, and one lock that has not. The first
// must survive the failover, and the second must be reported as lost.
func TestClusterFailoverKeepsOnlyReplicatedLocks(t *testing.T) {
	onCluster(t, 3, 1, func(t *testing.T, c *redistest.Cluster) {
		primary, replica := c.Masters[0], c.Replicas[0]
		key := keyOn(t, c, primary)
		checkLocksAfterFailover(t, newUnguardedClusterBackend(t, c), "{"+key+"}kept", "{"+key+"}lost", primary, replica, func() {
			c.Hurry()
			eventually(t, "the replica has the slots", func() bool {
				for _, s := range []*redistest.Server{c.Masters[1], c.Masters[2], replica} {
					if owner := c.OwnerBy(s, key); owner != replica {
						return false
					}
				}
				return true
			})
		})
	})
}

// Newer versions of go-redis send nothing to a primary that the cluster has marked as failed, and
// return an error of their own.
func TestFailedPrimaryIsAnOutage(t *testing.T) {
	onCluster(t, 3, 0, func(t *testing.T, c *redistest.Cluster) {
		key := keyOn(t, c, c.Masters[0])
		c.Hurry()
		c.Masters[0].Kill()
		for _, s := range c.Masters[1:] {
			eventually(t, "the cluster has marked the primary as failed", func() bool {
				return strings.Contains(s.Look().ClusterNodes(t.Context()).Val(), ",fail ")
			})
		}
		b := newClusterBackend(t, c)
		for op := range callsByVerb(b, backend.Lease{}) {
			// Each call needs a new owner: the backend refuses an owner whose release may still arrive.
			call := callsByVerb(b, newLease(key, time.Second))[op]
			if err := call(t.Context()); !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("%s: got %v, want ErrUnavailable", op, err)
			}
		}
	})
}

// checkLocksAfterFailover locks the keys kept and lost, and kills their primary when only kept has
// reached the replica. The holder of lost must get ErrLost. That key's tokens must still rise,
// since the clock gives them a lower bound. It checks the same for two readers of a third lock.
func checkLocksAfterFailover(t *testing.T, b *redis.Backend, kept, lost string, primary, replica *redistest.Server, failover func()) {
	ctx := t.Context()
	keeps := mustAcquire(t, b, newLease(kept, 30*time.Second))
	read := kept + "/read"
	reads := mustAcquire(t, b, newReaderLease(read, 30*time.Second))
	eventually(t, "the replica has them", func() bool {
		has := lockKeys(t, replica.Look())
		return slices.Contains(has, kept) && slices.Contains(has, read)
	})
	replica.Freeze()
	if err := primary.Client().ClientKillByFilter(ctx, "type", "replica").Err(); err != nil {
		t.Fatal(err)
	}
	loses := mustAcquire(t, b, newLease(lost, 30*time.Second))
	forgotten := joinReaders(t, b, read)
	primary.Kill()
	replica.Thaw()
	failover()

	if err := retryWhileUnknown(t, func() error { return b.Renew(ctx, keeps) }); err != nil {
		t.Errorf("renew what was replicated: %v", err)
	}
	if err := retryWhileUnknown(t, func() error { return b.Renew(ctx, loses) }); !errors.Is(err, backend.ErrLost) {
		t.Errorf("renew what was lost: got %v, want ErrLost", err)
	}
	if err := b.Release(ctx, loses); err != nil {
		t.Errorf("release what was lost, before its end: %v", err)
	}
	next := newLease(lost, time.Second)
	next = mustAcquireRetrying(t, b, next)
	if next.Token <= loses.Token {
		t.Errorf("token %d came after %d, which was forgotten", next.Token, loses.Token)
	}
	if _, err := b.Acquire(ctx, newLease(kept, time.Second)); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("what is still held: got %v, want ErrHeld", err)
	}
	mustRelease(t, b, keeps)
	if after := mustAcquireRetrying(t, b, newLease(kept, time.Second)); after.Token <= keeps.Token {
		t.Errorf("token %d came after %d", after.Token, keeps.Token)
	}

	if err := retryWhileUnknown(t, func() error { return b.Renew(ctx, reads) }); err != nil {
		t.Errorf("renew the reader that was replicated: %v", err)
	}
	if err := retryWhileUnknown(t, func() error { return b.Renew(ctx, forgotten) }); !errors.Is(err, backend.ErrLost) {
		t.Errorf("renew the reader that was lost: got %v, want ErrLost", err)
	}
	mustRelease(t, b, forgotten)
	checkReaderWriterTurns(t, b, b, reads)
}

// joinReaders adds a reader to a key. It retries, because without a queue a long-lived group of
// readers refuses new readers now and then.
func joinReaders(t *testing.T, b *redis.Backend, key string) (got backend.Lease) {
	t.Helper()
	want := newReaderLease(key, 30*time.Second)
	eventually(t, "a further reader enters", func() bool {
		var err error
		got, err = b.Acquire(t.Context(), want)
		return err == nil
	})
	return got
}

// checkReaderWriterTurns checks that readers and a writer take turns. first must be the only reader
// of its key. A second reader joins it, a writer waits for both, and two more readers wait for the
// writer. The waiters use the backend other.
func checkReaderWriterTurns(t *testing.T, b, other *redis.Backend, first backend.Lease) {
	t.Helper()
	ctx, key := t.Context(), first.Key
	var waiters sync.WaitGroup
	t.Cleanup(waiters.Wait)
	granted := make(chan backend.Lease, 2)
	enter := func(want backend.Lease) {
		waiters.Go(func() {
			got, err := waitAndAcquire(ctx, other, want)
			if err != nil {
				t.Errorf("wait (reader: %v): %v", want.Reader, err)
			}
			granted <- got
		})
	}
	second := joinReaders(t, b, key)
	if seen, err := b.Inspect(ctx, key); err != nil || seen.Readers != 2 || !first.Shared || !second.Shared {
		t.Fatalf("Inspect: got %+v, %v; want two readers", seen, err)
	}
	enter(newLease(key, 30*time.Second))
	eventually(t, "the writer stops new readers", func() bool {
		late, err := b.Acquire(ctx, newReaderLease(key, 30*time.Second))
		if err == nil {
			mustRelease(t, b, late)
		}
		return errors.Is(err, backend.ErrHeld)
	})
	mustRelease(t, b, first)
	if err := b.Renew(ctx, second); err != nil || len(granted) > 0 {
		t.Fatalf("the last reader's renewal: %v; %d writers have entered", err, len(granted))
	}
	mustRelease(t, b, second)
	eventually(t, "the writer enters", func() bool { return len(granted) == 1 })
	writer := <-granted
	if writer.Token <= max(first.Token, second.Token) {
		t.Errorf("the writer has token %d after the readers' %d and %d", writer.Token, first.Token, second.Token)
	}
	if _, err := b.Acquire(ctx, newReaderLease(key, 30*time.Second)); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("a reader beside the writer: got %v, want ErrHeld", err)
	}
	enter(newReaderLease(key, 30*time.Second))
	enter(newReaderLease(key, 30*time.Second))
	mustRelease(t, other, writer)
	eventually(t, "both readers enter", func() bool { return len(granted) == 2 })
	mustRelease(t, other, <-granted)
	mustRelease(t, other, <-granted)
}
