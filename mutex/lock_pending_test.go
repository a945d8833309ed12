package mutex_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// doFunc is Do or RDo.
type doFunc func(context.Context, func(context.Context) error) error

// doWithin waits at most d for a lock, and unlocks it at once.
func doWithin(t *testing.T, d time.Duration, do doFunc) error {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	return do(ctx, func(context.Context) error { return nil })
}

// keepQueueBusy has three other processes hold "k" in turn, for 101 ms each, until the test ends.
func keepQueueBusy(t *testing.T, b backend.Backend) {
	for range 3 {
		keepHolding(t, newMutex(t, b, nil).Do, 101*ms)
	}
	synctest.Wait()
}

func wantQueueLength(t *testing.T, b backend.Backend, want int) {
	t.Helper()
	synctest.Wait()
	seen, err := backend.Resolve(b).Inspect(t.Context(), "k")
	if err != nil || seen.Waiting != want {
		t.Errorf("%d are in the store's queue (%v); want %d", seen.Waiting, err, want)
	}
}

func forReadersAndWriters(t *testing.T, test func(t *testing.T, w backendtest.Waiting, do doFunc)) {
	for _, mode := range []string{"reader", "writer"} {
		t.Run(mode, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				w := backendtest.Waiting{Double: newDouble()}
				m := newSession(t, w, nil).RWMutex("k")
				test(t, w, map[string]doFunc{"reader": m.RDo, "writer": m.Do}[mode])
			})
		})
	}
}

func TestQueueEntryPassesToTheNextCaller(t *testing.T) {
	forReadersAndWriters(t, func(t *testing.T, w backendtest.Waiting, do doFunc) {
		keepQueueBusy(t, w.Inner)
		begin := time.Now()
		go func() {
			wantErr(t, doWithin(t, 250*ms, do), context.DeadlineExceeded, mutex.ErrHeld)
			wantElapsed(t, begin, 250*ms)
		}()
		synctest.Wait()
		wantNoErr(t, doWithin(t, time.Second, do))
		wantElapsed(t, begin, 303*ms)
		if got := w.Calls("wait"); len(got) != 1 {
			t.Errorf("got %v; want one Wait for both", got)
		}
	})
}

func TestCallerRetryingWithShortDeadlinesGetsTheLock(t *testing.T) {
	forReadersAndWriters(t, func(t *testing.T, w backendtest.Waiting, do doFunc) {
		keepQueueBusy(t, w.Inner)
		w.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			sleep.For(ctx, 10*ms) // longer than any call waits
			return w.Inner.Acquire(ctx, l)
		})
		for begin := time.Now(); doWithin(t, 2*ms, do) != nil; time.Sleep(3 * ms) {
			if time.Since(begin) > 310*ms {
				t.Fatal("it has missed its turn")
			}
		}
	})
}

func TestCallerRetryingWithShortDeadlinesGetsASlot(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		newProcess := func() doFunc {
			m := newSession(t, b, nil).Semaphore("k", 1)
			return func(ctx context.Context, f func(context.Context) error) error { return m.Do(ctx, 1, f) }
		}
		for range 3 {
			keepHolding(t, newProcess(), 101*ms)
		}
		synctest.Wait()
		wantLockEventually(t, 30*ms, newProcess())
	})
}

// When calls have queued up, each reaches the front with too little time left to complete the
// request for more tokens. The request must stay in flight, so that a later caller can use its
// result.
func TestNextCallerInheritsATokenRequestInFlight(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		first := mustHold(t, m)
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if !sleep.For(ctx, 10*ms) {
				return backend.Lease{}, ctx.Err()
			}
			return n.Inner.Acquire(ctx, l)
		})
		for _, d := range []time.Duration{4 * ms, 8 * ms} {
			go func() { wantErr(t, doWithin(t, d, m.Do), context.DeadlineExceeded) }()
			synctest.Wait()
		}
		begin := time.Now()
		time.AfterFunc(ms, func() { wantNoErr(t, first.Unlock(t.Context())) })
		last := mustHold(t, m)
		wantElapsed(t, begin, 11*ms)
		if last.Token() <= first.Token() || len(n.Calls("release")) > 0 {
			t.Errorf("got token %d after %d, and %v; want a larger one of the same lease", last.Token(), first.Token(), n.Calls())
		}
	})
}

func TestQueueEntryEndsWithTheLastGoroutineThatWaited(t *testing.T) {
	forReadersAndWriters(t, func(t *testing.T, w backendtest.Waiting, do doFunc) {
		mustHold(t, newMutex(t, w.Inner, nil))
		ctx, cancel := context.WithCancel(t.Context())
		for range 20 {
			own, stop := context.WithCancel(ctx)
			defer stop()
			go func() { wantErr(t, do(own, func(context.Context) error { return nil }), context.Canceled) }()
		}
		wantQueueLength(t, w.Inner, 1)
		cancel()
		wantQueueLength(t, w.Inner, 0)
	})
}

// A cancelled Wait returns no ticket, so its queue entry can't be passed on. On Redis the entry
// stays until its owner is released, whereas the store in memory removes it by itself.
func TestCancelledWaitIsReleasedIfTheNextCallerComesWhileItReturns(t *testing.T) {
	forReadersAndWriters(t, func(t *testing.T, w backendtest.Waiting, do doFunc) {
		holder := mustHold(t, newMutex(t, w.Inner, nil))
		nextCallerWaits := make(chan struct{})
		w.OnReply(func(_ context.Context, c backendtest.Call) error {
			if c.Verb == backendtest.Wait {
				<-nextCallerWaits
			}
			return nil
		})
		var calls sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		calls.Go(func() { wantErr(t, do(ctx, func(context.Context) error { return nil }), context.Canceled) })
		synctest.Wait()
		cancel()
		synctest.Wait()
		calls.Go(func() { wantNoErr(t, doWithin(t, time.Second, do)) })
		synctest.Wait()
		close(nextCallerWaits)

		wantQueueLength(t, w.Inner, 1)
		releases := w.Calls("release")
		if len(releases) != 1 || releases[0].Lease.Owner != w.Calls("wait")[0].Lease.Owner {
			t.Errorf("got %v; want a release of the first Wait", w.Calls())
		}
		wantNoErr(t, holder.Unlock(t.Context()))
		calls.Wait()
	})
}

func TestCallerThatComesWhileATimedOutWaitReturnsKeepsTheRank(t *testing.T) {
	forReadersAndWriters(t, func(t *testing.T, w backendtest.Waiting, do doFunc) {
		holder := mustHold(t, newMutex(t, w.Inner, nil))
		w.OnReply(func(_ context.Context, c backendtest.Call) error {
			if c.Verb == backendtest.Wait {
				time.Sleep(2 * time.Millisecond)
			}
			return nil
		})
		var calls sync.WaitGroup
		calls.Go(func() { wantErr(t, doWithin(t, time.Second, do), context.DeadlineExceeded) })
		time.Sleep(time.Second + time.Millisecond)
		calls.Go(func() { wantNoErr(t, doWithin(t, time.Second, do)) })
		time.Sleep(time.Second / 2)

		if waits := w.Calls("wait"); backend.RankOf(waits[len(waits)-1].Lease.Ticket) == 0 {
			t.Errorf("got %v; want a last Wait with a rank", waits)
		}
		wantNoErr(t, holder.Unlock(t.Context()))
		calls.Wait()
	})
}

func TestInheritedGrantCountsFromItsRequest(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			sleep.For(ctx, 100*ms)
			return n.Inner.Acquire(ctx, l)
		})
		m := newMutex(t, n, nil)
		for range 3 {
			wantErr(t, doWithin(t, 20*ms, m.Do), context.DeadlineExceeded)
		}
		asked := time.Now()
		wantErr(t, doWithin(t, 20*ms, m.Do), context.DeadlineExceeded)
		if got, want := mustHold(t, m).Until(), asked.Add(defaultValidity); !got.Equal(want) {
			t.Errorf("Until is %v; want %v", got, want)
		}
	})
}

func TestAcquireOnADeadConnectionIsNotPassedOnForEver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(silentAcquire)
		// Answer new requests again just after the fourth call has sent its request. That request
		// is the first that stays in flight for the next caller.
		time.AfterFunc(350*ms, func() { n.OnAcquire(nil) })
		m := newMutex(t, n, nil)
		for begin := time.Now(); doWithin(t, 100*ms, m.Do) != nil; {
			if time.Since(begin) > 300*ms+time.Second {
				t.Fatal("no new request was sent")
			}
		}
	})
}

func TestQueueEntryIsReusedOnlyForTheSameModeAndTTL(t *testing.T) {
	for name, leaver := range map[string]func(*mutex.Session) doFunc{
		"mode": func(s *mutex.Session) doFunc { return s.RWMutex("k").RDo },
		"term": func(s *mutex.Session) doFunc { return s.Mutex("k").With(mutex.LockOptions{TTL: time.Second}).Do },
	} {
		runInBubble(t, func(t *testing.T) {
			w, _ := newDoubleWithHeldKey(t)
			s := newSession(t, w, nil)
			defer s.Close(t.Context())
			retryUntilGracePeriod(t, leaver(s))
			w.Forget()
			wantErr(t, doWithin(t, grace+ms, s.Mutex("k").Do), mutex.ErrHeld)
			got := w.Calls("acquire")
			if len(got) != 1 || got[0].Lease.Reader || got[0].Lease.TTL != 10*time.Second {
				t.Errorf("%s: got %v; want a request of its own", name, got)
			}
		})
	}
}

// keepHolding takes a lock for d, again and again, until the test ends.
func keepHolding(t *testing.T, do doFunc, d time.Duration) {
	var loop sync.WaitGroup
	t.Cleanup(loop.Wait)
	loop.Go(func() {
		for t.Context().Err() == nil {
			_ = do(t.Context(), func(ctx context.Context) error {
				sleep.For(ctx, d)
				return nil
			})
		}
	})
}

// wantLockEventually fails the test unless one of a series of calls with this deadline gets the
// lock.
func wantLockEventually(t *testing.T, deadline time.Duration, do doFunc) {
	t.Helper()
	for range 20 {
		if doWithin(t, deadline, do) == nil {
			return
		}
		time.Sleep(ms)
	}
	t.Error("20 calls in a row have missed their deadlines")
}

func TestImpatientWriterGetsItsTurnAmongReadersOfItsSession(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newSession(t, memory.New(nil), nil).RWMutex("k")
		for range 4 {
			keepHolding(t, m.RDo, 200*ms)
			time.Sleep(50 * ms)
		}
		wantLockEventually(t, 20*ms, m.Do)
	})
}

func TestImpatientReaderAndWriterOfOneSessionGetTheirTurns(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		for range 3 {
			keepHolding(t, newMutex(t, b, nil).Do, 500*ms)
		}
		m := newSession(t, b, nil).RWMutex("k")
		var both sync.WaitGroup
		for _, do := range []doFunc{m.Do, m.RDo} {
			time.Sleep(300 * ms)
			both.Go(func() { wantLockEventually(t, 600*ms, do) })
		}
		both.Wait()
	})
}

func TestWriterThatMostlyPausesLetsReadersIn(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		keepHolding(t, newSession(t, b, nil).RWMutex("k").RDo, time.Minute)
		synctest.Wait()
		writer := newMutex(t, b, nil)
		reader := newSession(t, b, nil).RWMutex("k")
		for range 5 {
			wantErr(t, doWithin(t, 10*ms, writer.Do), mutex.ErrHeld)
			wantNoErr(t, doWithin(t, 11*ms, reader.RDo))
			time.Sleep(200 * ms)
		}
	})
}

func TestWaitSeesTheValuesAndTheErrorOfItsCaller(t *testing.T) {
	type traceKey struct{}
	runInBubble(t, func(t *testing.T) {
		w, _ := newDoubleWithHeldKey(t)
		var trace any
		var ended error
		w.OnWait(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			<-ctx.Done()
			trace = ctx.Value(traceKey{})
			ended = ctx.Err()
			return backend.Lease{}, ended
		})
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), traceKey{}, 7), time.Second)
		defer cancel()
		wantErr(t, newMutex(t, w, nil).Lock(ctx), context.DeadlineExceeded)
		if trace != 7 || ended != context.DeadlineExceeded {
			t.Errorf("Wait saw %v and %v; want 7 and the deadline", trace, ended)
		}
	})
}

func TestPanicOfWaitReachesItsCallerOrReport(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		bug := errors.New("a bug")
		w, _ := newDoubleWithHeldKey(t)
		w.OnWait(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			if sleep.For(ctx, loopWait+ms) {
				panic(bug)
			}
			return backend.Lease{}, ctx.Err()
		})
		reports := make(chan error, 1)
		m := newMutex(t, w, &mutex.Options{Report: func(_ string, err error) { reports <- err }})
		retryUntilGracePeriod(t, m.Do)
		wantErr(t, <-reports, bug)

		defer func() {
			err, _ := recover().(error)
			wantErr(t, err, bug)
		}()
		t.Errorf("it returned %v", m.Lock(t.Context()))
	})
}
