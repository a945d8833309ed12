package redis_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// checkStepwiseSlotMove moves a slot to another master, a step at a time, while its locks are
// renewed, tried, acquired and released. A hold must never be lost or granted twice. While the slot
// is split between two masters, a call that names a key which is on neither is refused (TRYAGAIN),
// and has to be repeated.
func checkStepwiseSlotMove(t *testing.T, c *redistest.Cluster) {
	b := newClusterBackend(t, c)
	held := mustAcquire(t, b, newLease("{s}held", 20*time.Second))
	given := mustAcquire(t, b, newLease("{s}given", 20*time.Second))
	reads := mustAcquire(t, b, newReaderLease("{s}read", 30*time.Second))
	describe := func(label string) {
		if err := b.Describe(t.Context(), held, backend.Holder{Label: label}); err != nil {
			t.Errorf("describe %s: %v", label, err)
		}
	}
	describe("before the move")
	m := c.Migrate("{s}")
	describe("during the move")
	if stored := m.From.Client().Get(t.Context(), redis.HolderKey(held.Key)).Val(); !strings.Contains(stored, "during the move") {
		t.Errorf("the description is %q after it was replaced during the move", stored)
	}
	load := startLoad(t, b, held, reads)
	load.awaitRound(t)
	// Move the locks' keys, but not their side keys.
	m.Keys(func(key string) bool { return key == held.Key || key == reads.Key })
	load.awaitRound(t)
	m.Keys(func(key string) bool { return key == given.Key })
	released := make(chan error, 1)
	go func() { released <- retryWhileUnknown(t, func() error { return b.Release(t.Context(), given) }) }()
	load.awaitRound(t)
	m.Keys(nil)
	load.awaitRound(t)
	if err := b.Renew(t.Context(), reads); err != nil {
		t.Errorf("renew a reader whose keys have all moved: %v", err)
	}
	m.End()
	if err := <-released; err != nil {
		t.Errorf("release: %v", err)
	}
	load.awaitRound(t)
	load.stop()
	mustRelease(t, b, held)
	checkReaderWriterTurns(t, b, b, reads)
	// Check that these owners are gone, not that the keys are free, since a cancelled attempt may
	// still hold a key for a moment.
	for _, l := range []backend.Lease{held, given} {
		if v := m.To.Client().Get(t.Context(), l.Key).Val(); strings.HasSuffix(v, l.Owner) {
			t.Errorf("%s is still held", l.Key)
		}
	}
	t.Logf("%d renewals, %d refusals, %d holds; %d calls were to be repeated", load.renewed.Load(), load.refused.Load(), load.granted.Load(), load.retried.Load())
}

// checkAtomicSlotMove uses the servers' atomic migration to move a slot to each master in turn.
// Meanwhile the slot's locks are renewed, tried, waited for, acquired and released. The test fails
// if any call needs a retry.
func checkAtomicSlotMove(t *testing.T, c *redistest.Cluster) {
	if f := c.Masters[0].Flavour; f == redistest.Redis7 {
		t.Skipf("nothing to check: %s moves slots key by key", f)
	}
	b, other := newClusterBackend(t, c), newClusterBackend(t, c)
	held := mustAcquire(t, b, newLease("{s}held", 30*time.Second))
	reads := mustAcquire(t, b, newReaderLease("{s}read", 30*time.Second))
	load := startLoad(t, b, held, reads)
	for range c.Masters {
		awaited := mustAcquire(t, b, newLease("{s}awaited", 20*time.Second))
		next := make(chan backend.Lease, 1)
		go func() { next <- mustWaitForLock(t, other, awaited.Key) }()
		load.awaitRound(t)
		to := c.MigrateAtomically("{s}")
		if got := lockKeys(t, to.Client()); !slices.Contains(got, held.Key) || !slices.Contains(got, awaited.Key) {
			t.Errorf("the new master has %q", got)
		}
		load.awaitRound(t)
		mustRelease(t, b, awaited)
		got := <-next
		if got.Token <= awaited.Token {
			t.Errorf("token %d came after %d", got.Token, awaited.Token)
		}
		mustRelease(t, other, got)
	}
	load.stop()
	mustRelease(t, b, held)
	wantReleaseWakes(t, b, other, held.Key)
	checkReaderWriterTurns(t, b, other, reads)
	if n := load.retried.Load(); n > 0 {
		t.Errorf("%d calls had to be repeated", n)
	}
	t.Logf("%d renewals, %d refusals, %d holds", load.renewed.Load(), load.refused.Load(), load.granted.Load())
}

// mustWaitForLock waits for a lock and acquires it.
func mustWaitForLock(t *testing.T, b *redis.Backend, key string) backend.Lease {
	got, err := waitAndAcquire(t.Context(), b, newLease(key, 20*time.Second))
	if err != nil {
		t.Errorf("wait: %v", err)
	}
	return got
}

// slotLoad is a set of goroutines that keep using the locks of one slot.
type slotLoad struct {
	cancel                             context.CancelFunc
	wg                                 sync.WaitGroup
	rounds                             [4]atomic.Int64
	renewed, refused, granted, retried atomic.Int64
}

func startLoad(t *testing.T, b *redis.Backend, held, reads backend.Lease) *slotLoad {
	ctx, cancel := context.WithCancel(t.Context())
	l := &slotLoad{cancel: cancel}
	var last backend.Token
	var hold *backend.Lease
	t.Cleanup(func() {
		l.stop()
		if hold != nil {
			_ = b.Release(context.WithoutCancel(ctx), *hold)
		}
	})
	for i, step := range []func(){
		func() { l.expect(t, "renew", b.Renew(ctx, held), nil, &l.renewed) },
		func() { l.expect(t, "renew a reader", b.Renew(ctx, reads), nil, &l.renewed) },
		func() {
			want := newLease(held.Key, time.Second)
			_, err := b.Acquire(ctx, want)
			l.expect(t, "acquire what is held", err, backend.ErrHeld, &l.refused)
			if err != nil && !errors.Is(err, backend.ErrHeld) {
				_ = b.Release(ctx, want) // the contract requires this after an error
			}
		},
		func() { last, hold = l.stepCycle(ctx, t, b, last, hold) },
	} {
		l.wg.Go(func() {
			for ctx.Err() == nil {
				step()
				l.rounds[i].Add(1)
			}
		})
	}
	return l
}

// stepCycle makes the next call in a cycle of acquiring and releasing a lock. If the call fails,
// the next step repeats it.
func (l *slotLoad) stepCycle(ctx context.Context, t *testing.T, b *redis.Backend, last backend.Token, hold *backend.Lease) (backend.Token, *backend.Lease) {
	if hold == nil {
		hold = new(newLease("{s}free", 20*time.Second))
	}
	if hold.Token == 0 {
		got, err := b.Acquire(ctx, *hold)
		if l.expect(t, "acquire", err, nil, &l.granted) {
			if got.Token <= last {
				t.Errorf("token %d came after %d", got.Token, last)
			}
			return got.Token, &got
		}
		return last, hold
	}
	err := b.Release(ctx, *hold)
	if l.expect(t, "release", err, nil, new(atomic.Int64)) {
		return last, nil
	}
	return last, hold
}

// expect reports whether a call returned want. Any other result fails the test, except a
// cancellation or a temporary refusal by the cluster.
func (l *slotLoad) expect(t *testing.T, what string, got, want error, count *atomic.Int64) bool {
	switch {
	case errors.Is(got, want):
		count.Add(1)
		return true
	case errors.Is(got, context.Canceled):
	case isTemporaryClusterError(got):
		l.retried.Add(1)
	default:
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
	return false
}

// isTemporaryClusterError reports whether err is a cluster's temporary refusal, and is marked as
// ErrUnavailable.
func isTemporaryClusterError(err error) bool {
	for _, p := range []string{"TRYAGAIN", "ASK", "MOVED", "CLUSTERDOWN"} {
		if goredis.HasErrorPrefix(err, p) {
			return errors.Is(err, backend.ErrUnavailable)
		}
	}
	return false
}

// awaitRound waits until each goroutine of the load has made two more steps.
func (l *slotLoad) awaitRound(t *testing.T) {
	t.Helper()
	for i := range l.rounds {
		from := l.rounds[i].Load()
		eventually(t, fmt.Sprintf("role %d goes on", i), func() bool { return l.rounds[i].Load() >= from+2 })
	}
}

func (l *slotLoad) stop() {
	l.cancel()
	l.wg.Wait()
}
