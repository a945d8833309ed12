package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// exclusiveOnlyBackend is a backend that supports neither shared leases nor Wait.
type exclusiveOnlyBackend struct{ inner backend.Backend }

func (u exclusiveOnlyBackend) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	l.Reader = false
	return u.inner.Acquire(ctx, l)
}

func (u exclusiveOnlyBackend) Renew(ctx context.Context, l backend.Lease) error {
	l.Reader = false
	return u.inner.Renew(ctx, l)
}

func (u exclusiveOnlyBackend) Release(ctx context.Context, l backend.Lease) error {
	l.Reader = false
	return u.inner.Release(ctx, l)
}

// onSharedAndExclusive runs f in a bubble, on a backend that shares leases and on one that does
// not.
func onSharedAndExclusive(t *testing.T, f func(*testing.T, backend.Backend)) {
	t.Run("shared", func(t *testing.T) { runInBubble(t, func(t *testing.T) { f(t, memory.New(nil)) }) })
	t.Run("exclusive", func(t *testing.T) { runInBubble(t, func(t *testing.T) { f(t, exclusiveOnlyBackend{memory.New(nil)}) }) })
}

// newTestRWMutex returns an RWMutex for the key "k", in a new session.
func newTestRWMutex(t *testing.T, b backend.Backend, o *mutex.Options) *mutex.RWMutex {
	t.Helper()
	s := newSession(t, b, o)
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s.RWMutex("k")
}

func mustRHold(t *testing.T, m *mutex.RWMutex) *mutex.Hold {
	t.Helper()
	h, err := m.RHold(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return keepReachable(t, h)
}

// pendingAcquisition is a call that acquires a lock on another goroutine.
type pendingAcquisition struct {
	done chan struct{}
	hold *mutex.Hold
	err  error
}

// beginCall starts call on a new goroutine, and returns when the call has ended or is blocked.
func beginCall(ctx context.Context, call func(context.Context) (*mutex.Hold, error)) *pendingAcquisition {
	p := &pendingAcquisition{done: make(chan struct{})}
	go func() {
		defer close(p.done)
		p.hold, p.err = call(ctx)
	}()
	synctest.Wait()
	return p
}

func (p *pendingAcquisition) isWaiting() bool { synctest.Wait(); return !isClosed(p.done) }

func (p *pendingAcquisition) mustSucceed(t *testing.T) *mutex.Hold {
	t.Helper()
	if <-p.done; p.err != nil {
		t.Fatal(p.err)
	}
	return p.hold
}

func wantSharedLeases(t *testing.T, b backend.Backend, want int) {
	t.Helper()
	if seen, err := backend.Resolve(b).Inspect(t.Context(), "k"); err != nil || seen.Readers != want {
		t.Errorf("%d shared leases hold the key (%v); want %d", seen.Readers, err, want)
	}
}

func delayReplies(n *backendtest.Double, d time.Duration) {
	n.OnReply(func(context.Context, backendtest.Call) error { time.Sleep(d); return nil })
}

func TestUncontendedReadLockTakesTwoRequests(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newTestRWMutex(t, n, &mutex.Options{MinHold: time.Minute}) // MinHold does not apply to readers
		wantNoErr(t, m.RLock(t.Context()))
		wantNoErr(t, m.RUnlock(t.Context()))
		if got := n.Verbs(); !slices.Equal(got, []string{"acquire", "release"}) {
			t.Errorf("the requests were %v", got)
		}
		if locals := m.Session().LocalLocks(); locals != 0 {
			t.Errorf("%d local locks are left", locals)
		}
		wantKeyFree(t, n)
	})
}

func TestReadersThatWaitTogetherMakeOneRequest(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReplies(n, ms)
		m := newTestRWMutex(t, n, nil)
		var calls []*pendingAcquisition
		for range 20 {
			calls = append(calls, beginCall(t.Context(), m.RHold), beginCall(t.Context(), m.TryRHold))
		}
		for _, p := range calls {
			wantNoErr(t, p.mustSucceed(t).Unlock(t.Context()))
		}
		if got := n.Verbs(); !slices.Equal(got, []string{"acquire", "release"}) {
			t.Errorf("the requests were %v", got)
		}
	})
}

func TestLaterReadersJoinTheOlderLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newTestRWMutex(t, b, nil)
		var holds []*mutex.Hold
		for range 10 {
			holds = append(holds, mustRHold(t, m))
			time.Sleep(7 * time.Second)
		}
		wantSharedLeases(t, b, 1)
		holds = append(holds, mustRHold(t, m.With(mutex.LockOptions{TTL: time.Minute})))
		wantSharedLeases(t, b, 2)
		for _, h := range holds {
			wantErr(t, newTestRWMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
			wantNoErr(t, h.Unlock(t.Context()))
		}
		wantKeyFree(t, b)
	})
}

func TestLaterReaderDoesNotJoinADeletedLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newTestRWMutex(t, n, nil)
		older := mustRHold(t, m)
		deleteKey(t, n, "k")
		later := mustRHold(t, m)
		wantErr(t, newTestRWMutex(t, n, nil).TryLock(t.Context()), mutex.ErrHeld)
		<-older.Lost()
		wantNoErr(t, later.Err())
	})
}

func TestWaitingWriterStopsNewReaders(t *testing.T) {
	for _, local := range []bool{true, false} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			m, other := newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil)
			first := mustRHold(t, m)
			writers := newTestRWMutex(t, b, nil).Session()
			if local {
				writers = m.Session()
			}
			writer := beginCall(t.Context(), writers.Mutex("k").Hold)
			if wanted, err := first.Wanted(t.Context()); !wanted {
				t.Errorf("the reader does not see the writer: %v", err)
			}
			wantErr(t, m.TryRLock(t.Context()), mutex.ErrHeld)
			wantErr(t, other.TryRLock(t.Context()), mutex.ErrHeld)
			readers := []*pendingAcquisition{beginCall(t.Context(), m.RHold), beginCall(t.Context(), m.RHold), beginCall(t.Context(), other.RHold)}
			wantErr(t, m.TryRLock(t.Context()), mutex.ErrHeld)
			wantNoErr(t, first.Unlock(t.Context()))
			h := writer.mustSucceed(t)
			if slices.ContainsFunc(readers, func(p *pendingAcquisition) bool { return !p.isWaiting() }) {
				t.Fatal("a reader got past the writer")
			}
			wantNoErr(t, h.Unlock(t.Context()))
			for _, p := range readers {
				p.mustSucceed(t)
			}
			wantSharedLeases(t, b, 2)
		})
	}
}

func TestReadersDoNotOvertakeALocalWriter(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReplies(n, ms)
		m := newTestRWMutex(t, n, nil)
		first, writer, second := beginCall(t.Context(), m.RHold), beginCall(t.Context(), m.Hold), beginCall(t.Context(), m.RHold)
		wantErr(t, m.TryRLock(t.Context()), mutex.ErrHeld)
		wantNoErr(t, first.mustSucceed(t).Unlock(t.Context()))
		if writer.mustSucceed(t); !second.isWaiting() {
			t.Error("the second reader got past the writer")
		}
	})
}

func TestTryRLockFailsWhenTheReaderAheadIsRefused(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		mustHold(t, newTestRWMutex(t, n.Inner, nil).Leased)
		delayReplies(n, ms)
		m, begin := newTestRWMutex(t, n, nil), time.Now()
		beginCall(t.Context(), m.RHold)
		wantErr(t, m.TryRLock(t.Context()), mutex.ErrHeld)
		wantErr(t, m.TryRLock(t.Context()), mutex.ErrHeld)
		wantElapsed(t, begin, ms)
	})
}

// Readers that overlap without end must not starve a writer, even one that the backend can't see.
func TestBusyReadersLetAWriterIn(t *testing.T) {
	for _, length := range []time.Duration{10 * ms, 3 * time.Second} {
		onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
			ctx, stop := context.WithCancel(t.Context())
			m := newTestRWMutex(t, b, nil)
			var wg sync.WaitGroup
			for range 4 {
				wg.Go(func() {
					for m.RDo(ctx, func(context.Context) error { time.Sleep(length); return nil }) == nil {
					}
				})
				time.Sleep(length / 4)
			}
			waiting, cancel := context.WithTimeout(ctx, 3000*length+time.Minute)
			defer cancel()
			wantNoErr(t, newTestRWMutex(t, b, nil).Lock(waiting))
			stop()
			wg.Wait()
		})
	}
}

func TestLongReaderDelaysNoReaderOfItsSession(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		m, begin := newTestRWMutex(t, b, nil), time.Now()
		mustRHold(t, m)
		for time.Since(begin) < time.Minute {
			asked := time.Now()
			wantNoErr(t, mustRHold(t, m).Unlock(t.Context()))
			if waited := time.Since(asked); waited > 0 {
				t.Fatalf("after %v a reader waited for %v", asked.Sub(begin), waited)
			}
			time.Sleep(50 * ms)
		}
	})
}

func TestWriterWaitsForLocalReadersThatLostTheirLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newTestRWMutex(t, n, nil)
		reader := mustRHold(t, m)
		deleteKey(t, n, "k")
		<-reader.Lost()
		wantErr(t, m.TryLock(t.Context()), mutex.ErrHeld)
		writer := beginCall(t.Context(), m.Hold)
		wantKeyFree(t, n) // the writer keeps no lease meanwhile
		if time.Sleep(time.Hour); !writer.isWaiting() {
			t.Fatalf("the writer did not wait for the reader: %v", writer.err)
		}
		wantErr(t, reader.Unlock(t.Context()), mutex.ErrLost)
		wantNoErr(t, writer.mustSucceed(t).Err())
		wantErr(t, newTestRWMutex(t, n, nil).TryRLock(t.Context()), mutex.ErrHeld)
	})
}

func TestGroupReleasesItsKeysIfAReaderHangsPastMaxHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newTestRWMutex(t, b, &mutex.Options{MaxHold: time.Minute})
		reader := mustRHold(t, m)
		done := make(chan error)
		go func() {
			done <- m.Session().All("a", "k").Do(t.Context(), func(context.Context, *mutex.Holds) error { return nil })
		}()
		time.Sleep(2 * time.Minute)
		wantKeysFree(t, b, "a", "k")
		wantErr(t, reader.Unlock(t.Context()), mutex.ErrLost)
		wantNoErr(t, <-done)
	})
}

func TestReaderWaitsForALocalWriterThatLostItsLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newTestRWMutex(t, n, nil)
		writer := mustHold(t, m.Leased)
		deleteKey(t, n, "k")
		<-writer.Lost()
		reader := beginCall(t.Context(), m.RHold)
		if time.Sleep(time.Minute); !reader.isWaiting() {
			t.Fatal("the reader did not wait")
		}
		wantErr(t, writer.Unlock(t.Context()), mutex.ErrLost)
		reader.mustSucceed(t)
	})
}

func TestReaderDoesNotTakeOverAWritersLease(t *testing.T) {
	for _, waits := range []bool{true, false} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			m := newTestRWMutex(t, b, &mutex.Options{HandOver: time.Second, Linger: time.Second})
			writer := mustHold(t, m.Leased)
			if waits {
				reader := beginCall(t.Context(), m.RHold)
				wantNoErr(t, writer.Unlock(t.Context()))
				reader.mustSucceed(t)
			} else {
				wantNoErr(t, writer.Unlock(t.Context()))
				wantNoErr(t, m.TryRLock(t.Context()))
			}
			wantSharedLeases(t, b, 1)
		})
	}
}

// A second reader joins the first reader's lease. Releasing its own spare lease is so slow that the
// joined lease expires before RHold returns. RHold must still return a valid hold.
func TestReaderIsNotGivenAHoldThatEndedWhileItWaited(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newTestRWMutex(t, n, &mutex.Options{TTL: 300 * ms})
		older := mustRHold(t, m)
		n.OnRenew(neverAnswer)
		delayReleases(n, 500*ms)
		wantNoErr(t, mustRHold(t, m).Err())
		wantErr(t, older.Err(), mutex.ErrLost)
	})
}

func TestCancelledReadersLeaveTheOthersWaiting(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		writer, m := mustHold(t, newTestRWMutex(t, b, nil).Leased), newTestRWMutex(t, b, nil)
		ctx, cancel := context.WithCancel(t.Context())
		asker, stays, behind := beginCall(ctx, m.RHold), beginCall(t.Context(), m.RHold), beginCall(ctx, m.RHold)
		cancel()
		for _, p := range []*pendingAcquisition{asker, behind} {
			<-p.done
			wantErr(t, p.err, context.Canceled, mutex.ErrHeld)
		}
		wantNoErr(t, writer.Unlock(t.Context()))
		wantNoErr(t, stays.mustSucceed(t).Unlock(t.Context()))
		synctest.Wait()
		wantKeyFree(t, b)
	})
}

func TestReadersCancelledAtTheGrantLeaveNothingBehind(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		delayReplies(n, ms)
		m := newTestRWMutex(t, n, nil)
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), ms)
			var wg sync.WaitGroup
			for range 5 {
				wg.Go(func() { _ = m.RDo(ctx, func(context.Context) error { return nil }) })
			}
			wg.Wait()
			cancel()
			time.Sleep(10 * ms)
			wantKeyFree(t, n.Inner)
		}
		if locals := m.Session().LocalLocks(); locals != 0 {
			t.Errorf("%d local locks are left", locals)
		}
	})
}

func TestMaxHoldCountsForEachReader(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m, begin := newTestRWMutex(t, b, &mutex.Options{MaxHold: time.Minute}), time.Now()
		first := mustRHold(t, m)
		time.Sleep(59 * time.Second)
		if until := first.Until(); !until.Equal(begin.Add(time.Minute)) {
			t.Errorf("the hold is valid for %v", until.Sub(begin))
		}
		second := mustRHold(t, m)
		<-first.Lost()
		wantElapsed(t, begin, time.Minute-ms)
		<-second.Lost()
		wantElapsed(t, begin, 119*time.Second-ms)
		if lossReason(first) != mutex.MaxHold || lossReason(second) != mutex.MaxHold {
			t.Errorf("the holds ended with %v and %v", first.Err(), second.Err())
		}
		wantSharedLeases(t, b, 1) // the readers may still be at work
		time.Sleep(10 * time.Second)
		wantKeyFree(t, b)
	})
}

func TestHungReaderIsNotRenewedAfterTheLastLiveOneHasLeft(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newTestRWMutex(t, b, nil)
		hung, live := mustRHold(t, m.With(mutex.LockOptions{MaxHold: time.Minute})), mustRHold(t, m)
		<-hung.Lost()
		wantNoErr(t, live.Unlock(t.Context()))
		wantSharedLeases(t, b, 1)
		time.Sleep(10 * time.Second)
		wantKeyFree(t, b)
	})
}

// The key is read continuously for longer than MaxHold, but each reader is short, so no reader may
// lose its lock.
func TestOverlappingRLocksOutlastMaxHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newTestRWMutex(t, memory.New(nil), &mutex.Options{MaxHold: time.Minute})
		wantNoErr(t, m.RLock(t.Context()))
		for range 10 {
			wantNoErr(t, m.RLock(t.Context()))
			time.Sleep(20 * time.Second)
			wantNoErr(t, m.RUnlock(t.Context()))
		}
		wantNoErr(t, m.RUnlock(t.Context()))
		wantErr(t, m.RUnlock(t.Context()), mutex.ErrNotLocked)
	})
}

// RUnlock does not know which of two readers calls it, so it must keep the hold that lasts long
// enough for either of them.
func TestRUnlockKeepsTheHoldThatLastsLonger(t *testing.T) {
	for name, c := range map[string]struct {
		session mutex.Options
		brief   mutex.LockOptions
	}{
		"MaxHold":    {brief: mutex.LockOptions{MaxHold: time.Minute}},
		"no renewal": {mutex.Options{TTL: time.Hour, RenewEvery: -1}, mutex.LockOptions{TTL: time.Minute}},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				m := newTestRWMutex(t, b, &c.session)
				wantNoErr(t, m.RLock(t.Context()))
				brief := m.With(c.brief)
				wantNoErr(t, brief.RLock(t.Context()))
				wantNoErr(t, brief.RUnlock(t.Context()))
				time.Sleep(10 * time.Minute)
				wantErr(t, newTestRWMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
				wantNoErr(t, m.RUnlock(t.Context()))
			})
		})
	}
	t.Run("lost", func(t *testing.T) {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newTestRWMutex(t, n, &mutex.Options{TTL: time.Hour})
			wantNoErr(t, m.RLock(t.Context()))
			wantNoErr(t, m.With(mutex.LockOptions{TTL: time.Second, MaxHold: mutex.Unlimited}).RLock(t.Context()))
			n.OnRequest(func(context.Context, backendtest.Call) error { return backend.ErrUnavailable })
			time.Sleep(time.Minute)
			n.OnRequest(nil)
			wantErr(t, m.RUnlock(t.Context()), mutex.ErrLost)
			wantErr(t, newTestRWMutex(t, n, nil).TryLock(t.Context()), mutex.ErrHeld)
			wantNoErr(t, m.RUnlock(t.Context()))
		})
	})
}

func TestNestedReadWithADerivedContextPassesAWaitingWriter(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		m := newTestRWMutex(t, b, nil)
		other, outer := mustRHold(t, m), mustRHold(t, m)
		hctx, stop := outer.Context(t.Context())
		defer stop()
		writer := beginCall(t.Context(), m.Hold)
		ctx, cancel := context.WithTimeout(hctx, time.Minute)
		defer cancel()
		wantNoErr(t, m.RDo(ctx, func(context.Context) error { return nil }))

		// Once the outer reader has unlocked, a context derived from its hold gives no priority.
		wantNoErr(t, outer.Unlock(t.Context()))
		wantErr(t, m.TryRLock(context.WithoutCancel(ctx)), mutex.ErrHeld)
		wantNoErr(t, other.Unlock(t.Context()))
		writer.mustSucceed(t)
	})
}

func TestTryRDoWaitsForAServerBesideOtherReaders(t *testing.T) {
	for _, written := range []bool{false, true} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			if written {
				mustHold(t, newTestRWMutex(t, n.Inner, nil).Leased)
			}
			m, begin := newTestRWMutex(t, n, nil), time.Now()
			n.OnRequest(func(context.Context, backendtest.Call) error {
				if time.Sleep(ms); time.Since(begin) < time.Second {
					return &backend.Error{Op: "call", Key: "k", Err: backend.ErrUnavailable, Unsent: true}
				}
				return nil
			})
			try := func(ctx context.Context) (*mutex.Hold, error) {
				return nil, m.TryRDo(ctx, func(context.Context) error { return nil })
			}
			beginCall(t.Context(), m.RHold)
			early := beginCall(t.Context(), try)
			time.Sleep(500 * ms)
			late := beginCall(t.Context(), try)
			wantErr(t, m.TryRLock(t.Context()), backend.ErrUnavailable)
			for _, p := range []*pendingAcquisition{early, late} {
				if <-p.done; errors.Is(p.err, mutex.ErrHeld) != written || errors.Is(p.err, backend.ErrUnavailable) {
					t.Errorf("with a writer: %v; got %v", written, p.err)
				}
			}
		})
	}
}

func TestReaderThatHangsPastItsLeaseStopsNoOtherReader(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		m := newTestRWMutex(t, b, nil)
		mustRHold(t, m)
		time.Sleep(2 * time.Hour)
		for range 24 {
			wantNoErr(t, m.TryRDo(t.Context(), func(context.Context) error { return nil }))
			time.Sleep(5 * time.Minute)
		}
	})
}

func TestRWMutexAllowsOnlyReadsToNest(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		m, begin := newTestRWMutex(t, b, nil), time.Now()
		wantNoErr(t, m.Do(t.Context(), func(ctx context.Context) error {
			wantErr(t, m.RLock(ctx), mutex.ErrHeld)
			return nil
		}))
		var writer *pendingAcquisition
		wantNoErr(t, m.RDo(t.Context(), func(ctx context.Context) error {
			err := m.Session().Mutex("k").Lock(ctx)
			if wantErr(t, err, mutex.ErrHeld); !strings.Contains(fmt.Sprint(err), "can't become a writer") {
				t.Errorf("%v does not say why", err)
			}
			writer = beginCall(t.Context(), m.Hold)
			return m.RDo(ctx, func(context.Context) error { return nil })
		}))
		wantElapsed(t, begin, 0)
		writer.mustSucceed(t)
	})
}

func TestReaderHasNoTokenAndNoExport(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newTestRWMutex(t, memory.New(nil), nil)
		wantNoErr(t, m.RDo(fencing.NewContext(t.Context(), 7), func(ctx context.Context) error {
			h := mutex.FromContext(ctx)
			if token, ok := fencing.FromContext(ctx); ok || h.Token() != 0 {
				t.Errorf("the context has token %d, and the hold %d", token, h.Token())
			}
			if leader, err := m.Leader(ctx); leader.Elected || err != nil {
				t.Errorf("Leader = %v, %v", leader, err)
			}
			_, _, err := h.Export(ctx, time.Minute)
			wantErr(t, err, errors.ErrUnsupported)
			return nil
		}))
	})
}

func TestCloseEndsReaders(t *testing.T) {
	onSharedAndExclusive(t, func(t *testing.T, b backend.Backend) {
		m := newTestRWMutex(t, b, nil)
		h := mustRHold(t, m)
		wantNoErr(t, m.RLock(t.Context()))
		waiters := []*pendingAcquisition{beginCall(t.Context(), m.Hold), beginCall(t.Context(), m.RHold)}
		wantNoErr(t, m.Session().Close(t.Context()))
		for _, p := range waiters {
			<-p.done
			wantErr(t, p.err, mutex.ErrClosed)
		}
		if wantKeyFree(t, b); lossReason(h) != mutex.Closed {
			t.Errorf("the hold ended with %v", h.Err())
		}
		wantErr(t, m.RUnlock(t.Context()), mutex.ErrLost)
		wantErr(t, m.RLock(t.Context()), mutex.ErrClosed)
	})
}

func TestReadersShareTheirPatience(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRequest(func(context.Context, backendtest.Call) error {
			return &backend.Error{Op: "call", Key: "k", Err: backend.ErrUnavailable, Unsent: true}
		})
		m, begin := newTestRWMutex(t, n, &mutex.Options{Patience: 5 * time.Second}), time.Now()
		calls := []*pendingAcquisition{beginCall(t.Context(), m.RHold), beginCall(t.Context(), m.RHold), beginCall(t.Context(), m.RHold)}
		wantErr(t, m.TryRLock(t.Context()), backend.ErrUnavailable)
		wantElapsed(t, begin, 0)
		for _, p := range calls {
			<-p.done
			wantErr(t, p.err, backend.ErrUnavailable)
		}
		wantElapsed(t, begin, 5*time.Second)
	})
}

func TestRevokeEndsAllReaders(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m, other, operator := newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil), newTestRWMutex(t, b, nil).Session()
		holds := []*mutex.Hold{mustRHold(t, m), mustRHold(t, m), mustRHold(t, other)}
		seen, err := operator.Inspect(t.Context(), "k")
		wantNoErr(t, err)
		wantNoErr(t, operator.Revoke(t.Context(), "k", seen.Token))
		for _, h := range holds {
			if lossReason(h) != mutex.Taken {
				t.Errorf("a hold ended with %v", h.Err())
			}
		}
		wantKeyFree(t, b)
	})
}

func TestUnconfirmedReleaseOfReadersIsRepeated(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var down atomic.Bool
		n.OnRelease(func(ctx context.Context, l backend.Lease) error {
			if down.Load() {
				return errLinkDown
			}
			return n.Inner.Release(ctx, l)
		})
		m := newTestRWMutex(t, n, nil)
		h := mustRHold(t, m)
		down.Store(true)
		wantErr(t, h.Unlock(t.Context()), errLinkDown)
		down.Store(false)
		wantNoErr(t, h.Unlock(t.Context())) // the caller repeats the release
		wantKeyFree(t, n)

		wantNoErr(t, m.RLock(t.Context()))
		down.Store(true)
		wantErr(t, m.RUnlock(t.Context()), errLinkDown)
		down.Store(false)
		time.Sleep(time.Second) // the session repeats the release
		wantKeyFree(t, n)
	})
}

// readerEventCounter is an Observer that counts the events of readers.
type readerEventCounter struct {
	*backendtest.Double
	t *testing.T

	mu    sync.Mutex
	count map[string]int
}

func (l *readerEventCounter) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if !e.Reader || e.Token != 0 || (e.Link == nil) != (e.Op == mutex.OpLock) {
		l.t.Errorf("a reader's event is %+v", e)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count[string(e.Op)+string(e.Why)]++
	return ctx, nil
}

func TestObserverSeesEachReaderAndEachLease(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		l := &readerEventCounter{Double: newDouble(), t: t, count: map[string]int{}}
		m := newTestRWMutex(t, l, nil)
		first := mustRHold(t, m)
		mustRHold(t, m)
		mustRHold(t, m)
		time.Sleep(4 * time.Second)
		wantNoErr(t, first.Unlock(t.Context()))
		wantNoErr(t, m.Session().Close(t.Context()))
		if got, want := fmt.Sprint(l.count), "map[acquired:3 endedclosed:2 endedunlocked:1 lock:3 renew:1 unlock:1]"; got != want {
			t.Errorf("the events were %v; want %v", got, want)
		}
	})
}
