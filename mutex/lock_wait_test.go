package mutex_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// newDoubleWithHeldKey returns a double that offers Wait, and another client's hold on "k".
func newDoubleWithHeldKey(t *testing.T) (backendtest.Waiting, *mutex.Hold) {
	w := backendtest.Waiting{Double: newDouble()}
	return w, mustHold(t, newMutex(t, w.Inner, nil))
}

// Lock makes progress even if it never gets a wake-up.
func TestWaitingGoesOnWithoutWakeUps(t *testing.T) {
	for name, wait := range map[string]func(context.Context, backend.Lease) (backend.Lease, error){
		"fails":                 func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, errLinkDown },
		"returns for no reason": func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				w, other := newDoubleWithHeldKey(t)
				w.OnWait(wait)
				begin := time.Now()
				time.AfterFunc(10*time.Second, func() { other.Unlock(t.Context()) })
				mustHold(t, newMutex(t, w, nil))
				if d := time.Since(begin); d > 11*time.Second {
					t.Errorf("held %v after it was free", d-10*time.Second)
				}
				if got := len(w.Calls("acquire")); got > 500 {
					t.Errorf("%d attempts in 10 s: a busy loop", got)
				}
			})
		})
	}
}

func TestHintIsFollowedByAnAcquireOfTheSameAttempt(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w, other := newDoubleWithHeldKey(t)
		w.OnWait(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			time.Sleep(20 * time.Second)
			if l.Ticket == "second" {
				other.Unlock(ctx)
			}
			return backend.Lease{Ticket: map[string]string{"": "first", "first": "second", "second": "third"}[l.Ticket]}, nil
		})
		h := mustHold(t, newMutex(t, w, nil))
		if want := time.Now().Add(defaultValidity); !h.Until().Equal(want) {
			t.Errorf("Until is %v; want %v: from before the Acquire", h.Until(), want)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		all := w.Calls()
		ops, tickets := "", ""
		for i, c := range all {
			ops += c.Verb[:1]
			tickets += c.Lease.Ticket + " "
			if c.Verb != "release" && !c.Lease.Start.Equal(c.At) {
				t.Errorf("%s at %v with Start %v", c.Verb, c.At, c.Lease.Start)
			}
			if i == 0 {
				continue
			}
			if same := c.Lease.Owner == all[i-1].Lease.Owner; same == (c.Verb == "wait") {
				t.Errorf("call %d, %s: the same owner as before: %v", i, c.Verb, same)
			}
		}
		if ops != "awawawar" || tickets != "  first first second second third third " {
			t.Errorf("calls are %q with tickets %q", ops, tickets)
		}
	})
}

func TestLeaseGrantedByWaitNeedsNoAcquire(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w, _ := newDoubleWithHeldKey(t)
		var pushed time.Time
		w.OnWait(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			time.Sleep(time.Minute)
			pushed = time.Now()
			time.Sleep(100 * ms)
			l.Start, l.TTL, l.Token = pushed, 2*time.Second, 99
			return l, nil
		})
		w.OnRenew(func(context.Context, backend.Lease) error { return nil })
		h := mustHold(t, newMutex(t, w, nil))
		if want := pushed.Add(2*time.Second - 22*ms); !h.Until().Equal(want) || h.Token() != 99 {
			t.Errorf("Until is %v, token %v; want %v, 99", h.Until(), h.Token(), want)
		}
		time.Sleep(time.Second)
		if want := time.Now().Add(defaultValidity - time.Second); h.Until().Before(want) {
			t.Errorf("Until is %v; want the full term in the background", h.Until())
		}
		if got := len(w.Calls("acquire")); got != 1 {
			t.Errorf("%d Acquires; want none after the grant", got-1)
		}
	})
}

func TestLateGrantOfWaitIsConfirmedOrGivenBack(t *testing.T) {
	for name, start := range map[string]func(l backend.Lease) time.Time{
		"too old":        func(l backend.Lease) time.Time { return time.Now().Add(-8 * time.Second) },
		"of unknown age": func(l backend.Lease) time.Time { return time.Time{} },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				w, other := newDoubleWithHeldKey(t)
				w.OnWait(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
					time.Sleep(30 * time.Second)
					l.Start = start(l)
					return l, nil
				})
				m, begin := newMutex(t, w, nil), time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second)
				defer cancel()
				time.AfterFunc(50*time.Second, func() { other.Unlock(t.Context()) })
				err := m.Lock(ctx)
				wantErr(t, err, context.DeadlineExceeded, mutex.ErrHeld)
				synctest.Wait()
				wantKeyFree(t, w.Inner)
				if got := len(w.Calls("release")); got != 1 {
					t.Errorf("%d releases; want one, of the queue entry", got)
				}
				time.Sleep(time.Second)
				h := mustHold(t, m) // the key is free now, so this does not wait
				if want := time.Now().Add(defaultValidity); !h.Until().Equal(want) {
					t.Errorf("Until is %v; want %v (%v after begin)", h.Until(), want, time.Since(begin))
				}
			})
		})
	}
}

func TestWaiterThatGivesUpLeavesTheQueue(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w, _ := newDoubleWithHeldKey(t)
		w.OnWait(func(ctx context.Context, l backend.Lease) (backend.Lease, error) { return l, neverAnswer(ctx, l) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantErr(t, newMutex(t, w, nil).Lock(ctx), context.DeadlineExceeded, mutex.ErrHeld)
		synctest.Wait()
		got, waited := w.Calls("release"), w.Calls("wait")
		if len(got) != 1 || got[0].Lease.Owner != waited[0].Lease.Owner {
			t.Errorf("released %v; want what waited, %v", got, waited)
		}
	})
}

// The waiter gives up during the pause between two attempts. Its queue entry must be released.
func TestWaiterThatGivesUpAfterARefusalLeavesTheQueue(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w, _ := newDoubleWithHeldKey(t)
		w.OnWait(func(context.Context, backend.Lease) (backend.Lease, error) {
			return backend.Lease{Ticket: "seven"}, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		o := &mutex.Options{Wait: retry.Constant(time.Minute)}
		wantErr(t, newMutex(t, w, o).Lock(ctx), context.DeadlineExceeded, mutex.ErrHeld)
		synctest.Wait()
		got, asked := w.Calls("release"), w.Calls("acquire")
		if last := asked[len(asked)-1]; len(got) != 1 || got[0].Lease.Owner != last.Lease.Owner || got[0].Lease.Ticket != "seven" {
			t.Errorf("released %+v; want the queue entry, %+v", got, last)
		}
	})
}

func TestMemoryBackendWakesAWaiterAtOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		h := mustHold(t, newMutex(t, b, nil))
		begin := time.Now()
		time.AfterFunc(time.Minute, func() { h.Unlock(t.Context()) })
		next := mustHold(t, newMutex(t, b, nil))
		wantElapsed(t, begin, time.Minute)
		if next.Token() <= h.Token() {
			t.Errorf("token %v after %v", next.Token(), h.Token())
		}
		time.Sleep(time.Minute)
		if err := next.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestShortLeaseFromWaitIsExtendedIfRenewalsAreOff(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w, other := newDoubleWithHeldKey(t)
		w.OnWait(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			other.Unlock(ctx)
			l.Start, l.TTL = time.Now(), 2*time.Second
			short, err := w.Inner.Acquire(ctx, l)
			return short, err
		})
		h := mustHold(t, newMutex(t, w, &mutex.Options{RenewEvery: -1}))
		if want := time.Now().Add(defaultValidity); !h.Until().Equal(want) {
			t.Errorf("Until is %v; want the full term, %v", h.Until(), want)
		}
	})
}

func TestTryLockDoesNotWait(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		w, _ := newDoubleWithHeldKey(t)
		wantErr(t, newMutex(t, w, nil).TryLock(t.Context()), mutex.ErrHeld)
		if got := w.Calls(); len(got) != 1 || got[0].Verb != "acquire" {
			t.Errorf("calls are %v; want one acquire", got)
		}
	})
}

// Lock sends no request if its context has ended, or if the session is closed.
func TestLockSendsNothingAfterCancelOrClose(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		m := newMutex(t, n, nil)
		wantErr(t, m.Lock(cancelledContext(t)), context.Canceled)
		if err := m.Session().Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantErr(t, m.Lock(t.Context()), mutex.ErrClosed)
		if got := n.Calls(); len(got) != 0 {
			t.Errorf("sent %v", got)
		}
	})
}
