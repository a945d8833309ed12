package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// multiKeyLockers has the two ways to lock both k#0 and k#1 in one call.
var multiKeyLockers = map[string]func(context.Context, *mutex.Session) (*mutex.Holds, error){
	"All": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
		return s.All("k#0", "k#1").Hold(ctx)
	},
	"Semaphore": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
		return s.Semaphore("k", 2).Acquire(ctx, 2)
	},
}

func TestCollectedLocksAreReleasedIfALocalHolderHangs(t *testing.T) {
	for name, collect := range multiKeyLockers {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s := newSession(t, b, &mutex.Options{MaxHold: time.Minute})
				hung, errs := mustHold(t, s.Mutex("k#1")), make(chan error)
				for _, d := range []time.Duration{time.Hour, 3 * time.Minute} {
					go func() {
						_, err := collect(timeoutContext(t, d), s)
						errs <- err
					}()
				}
				time.Sleep(2 * time.Minute)
				wantKeysFree(t, b, "k#0", "k#1", "k#door")
				wantErr(t, <-errs, context.DeadlineExceeded, mutex.ErrHeld)
				wantErr(t, hung.Unlock(t.Context()), mutex.ErrLost)
				wantNoErr(t, <-errs)
			})
		})
	}
}

func TestCallThatBeginsBehindAnOverdueHoldKeepsNoLockAndEndsWithClose(t *testing.T) {
	for name, collect := range multiKeyLockers {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s := newSession(t, b, &mutex.Options{MaxHold: time.Minute})
				wantNoErr(t, s.Mutex("k#1").Lock(t.Context()))
				time.Sleep(2 * time.Minute)
				failed := make(chan error)
				go func() {
					_, err := collect(t.Context(), s)
					failed <- err
				}()
				time.Sleep(time.Second)
				wantKeysFree(t, b, "k#0", "k#door")
				wantNoErr(t, s.Close(t.Context()))
				wantErr(t, <-failed, mutex.ErrClosed)
			})
		})
	}
}

// A channel that the watch for overdue holds kept from one bubble would be fatal in the next.
func TestSessionLocksAGroupInOneBubbleAfterAnother(t *testing.T) {
	s := newSession(t, memory.New(nil), nil)
	for range 2 {
		runInBubble(t, func(t *testing.T) {
			wantNoErr(t, s.All("a", "b").Do(t.Context(), func(context.Context, *mutex.Holds) error {
				time.Sleep(ms)
				return nil
			}))
		})
	}
}

func TestCollectedLocksAreGivenBackAfterAPanic(t *testing.T) {
	for name, collect := range multiKeyLockers {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnRequest(func(_ context.Context, c backendtest.Call) error {
					if c.Lease.Key == "k#1" {
						time.Sleep(ms)
						panic(errLinkDown)
					}
					return nil
				})
				defer func() {
					if err, _ := recover().(error); !errors.Is(err, errLinkDown) {
						t.Errorf("recovered %v; want the backend's panic", err)
					}
					synctest.Wait()
					wantKeysFree(t, n.Inner, "k#0", "k#door")
				}()
				_, _ = collect(t.Context(), newSession(t, n, nil))
			})
		})
	}
}

// panickingObserver is an observer that panics when a hold begins.
type panickingObserver struct{ *memory.Backend }

func (panickingObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if e.Op == mutex.OpAcquired {
		panic(errLinkDown)
	}
	return ctx, nil
}

func TestCollectedLocksAreGivenBackIfTheObserverPanics(t *testing.T) {
	for name, collect := range multiKeyLockers {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				defer func() {
					if recover() == nil {
						t.Error("the observer's panic was lost")
					}
					wantKeysFree(t, b, "k#0", "k#1", "k#door")
				}()
				_, _ = collect(t.Context(), newSession(t, panickingObserver{b}, nil))
			})
		})
	}
}

func TestCloseDoesNotKeepCollectedLocksForMinHold(t *testing.T) {
	for name, collect := range multiKeyLockers {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				mustHold(t, newMutexForKey(t, b, "k#1"))
				s, closed := newSession(t, b, &mutex.Options{MinHold: time.Hour}), make(chan error)
				time.AfterFunc(time.Second, func() { closed <- s.Close(t.Context()) })
				_, err := collect(t.Context(), s)
				wantErr(t, err, mutex.ErrClosed)
				wantNoErr(t, <-closed)
				wantKeysFree(t, b, "k#0", "k#door")
			})
		})
	}
}

// The first key is lost, and the deadline passes while the request for the second key is in flight.
// Hold must return only the deadline error.
func TestGroupReturnsOnlyTheDeadlineAfterALossWhileCollecting(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRequest(func(ctx context.Context, c backendtest.Call) error {
			if c.Verb != backendtest.Acquire || c.Lease.Key != "b" {
				return nil
			}
			deleteKey(t, n, "a")
			defer time.Sleep(5 * time.Second)
			return neverAnswer(ctx, c.Lease)
		})
		_, err := newSession(t, n, nil).All("a", "b").Hold(timeoutContext(t, 5*time.Second))
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, mutex.ErrLost) {
			t.Errorf("got %v; want the deadline alone", err)
		}
	})
}

func manyKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprint("k#", i)
	}
	return keys
}

func TestOversizedCallsAreRefusedAtOnce(t *testing.T) {
	n := newDouble()
	s := newSession(t, n, nil)
	_, err := s.All(manyKeys(mutex.MaxLocks + 1)...).Hold(t.Context())
	wantInvalid(t, err, "Keys")
	_, err = s.Semaphore("k", 1e9).Acquire(t.Context(), mutex.MaxLocks+1)
	wantInvalid(t, err, "weight")
	_, err = s.Semaphore(strings.Repeat("k", backend.MaxKey-len("#9")), 11).Acquire(t.Context(), 1)
	wantInvalid(t, err, "Key")
	_, err = s.Import(t.Context(), mutex.Credential("distmutex1.aw."+strings.Repeat("A", mutex.MaxCredential)+".1"))
	wantInvalid(t, err, "Credential")
	if len(n.Calls()) > 0 {
		t.Errorf("it sent %v", n.Verbs())
	}
	wantNoErr(t, s.Semaphore("k", 1e9).Do(t.Context(), 3, doNothing))
	wantNoErr(t, s.Close(t.Context()))
}

// With the usual TTL, the renewals of the first keys of a huge call leave no time to lock the rest.
func TestHugeCallsGetALongerTTL(t *testing.T) {
	for _, c := range []struct {
		name  string
		locks int
		opts  mutex.Options
		want  time.Duration
	}{
		{"an ordinary call", 10_000, mutex.Options{}, 10 * time.Second},
		{"a millisecond for each lock", 20_000, mutex.Options{}, 20 * time.Second},
		{"up to the backend's limit", 40_000, mutex.Options{}, 30 * time.Second},
		{"up to MaxHold", 20_000, mutex.Options{MaxHold: 15*time.Second + 1}, 15 * time.Second},
		{"the user's TTL stays", 20_000, mutex.Options{TTL: 10 * time.Second}, 10 * time.Second},
		{"so does a term without renewals", 20_000, mutex.Options{RenewEvery: -1}, 10 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnAcquire(func(_ context.Context, l backend.Lease) (backend.Lease, error) {
					if l.TTL != c.want {
						t.Errorf("%s has a TTL of %v, want %v", l.Key, l.TTL, c.want)
					}
					return backend.Lease{}, backend.ErrHeld
				})
				s := newSession(t, limitedTTLDouble{n}, &c.opts)
				_, err := s.All(manyKeys(c.locks)...).TryHold(t.Context())
				wantErr(t, err, mutex.ErrHeld)
				_, err = s.Semaphore("pool", c.locks).TryAcquire(t.Context(), c.locks)
				wantErr(t, err, mutex.ErrHeld)
				wantNoErr(t, s.Close(t.Context()))
			})
		})
	}
}

// trackMaxConcurrency makes each call take a millisecond. It returns a function that reports the
// largest number of overlapping calls.
func trackMaxConcurrency(n *backendtest.Double) func() int {
	var mu sync.Mutex
	now, most := 0, 0
	add := func(d int) int {
		mu.Lock()
		defer mu.Unlock()
		now += d
		most = max(most, now)
		return most
	}
	n.OnRequest(func(context.Context, backendtest.Call) error {
		add(1)
		defer add(-1)
		time.Sleep(ms)
		return nil
	})
	return func() int { return add(0) }
}

func TestLargeCallsAreBounded(t *testing.T) {
	const many = 1000
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s, most := newSession(t, n, nil), trackMaxConcurrency(n)
		wantNoErr(t, s.Semaphore("k", many).Do(t.Context(), many, doNothing))
		hs, err := s.All(manyKeys(many)...).Hold(t.Context())
		if err != nil || most() > 256 {
			t.Fatalf("%d requests at once: %v", most(), err)
		}

		n.OnRelease(neverAnswer)
		begin := time.Now()
		err = hs.Unlock(cancelledContext(t))
		if took := time.Since(begin); err == nil || len(err.Error()) > 300 || took > time.Second+10*ms {
			t.Errorf("Unlock took %v: %.400v", took, err)
		}
		if err = s.Close(cancelledContext(t)); err == nil || len(err.Error()) > 300 {
			t.Errorf("Close: %.400v", err)
		}

		begin = time.Now()
		_, err = newSession(t, n, nil).Semaphore("other", 1e9).Acquire(timeoutContext(t, 10*ms), mutex.MaxLocks)
		wantErr(t, err, context.DeadlineExceeded)
		if took := time.Since(begin); took > 11*ms {
			t.Errorf("a call of 10 ms took %v", took)
		}
		n.OnRelease(nil)
		time.Sleep(2 * time.Minute) // the releases hang for the TTL of that huge call
	})
}
