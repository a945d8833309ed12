package mutex_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// A goroutine that locks again at once overtakes a waiter that is still waking, but not for long.
func TestNobodyIsOvertakenForLong(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		const held = 50 * time.Microsecond
		m := newMutex(t, newDouble(), &mutex.Options{HandOver: time.Second})
		done := make(chan time.Duration, 1)
		h := mustHold(t, m)
		go func() {
			begin := time.Now()
			h := mustHold(t, m)
			done <- time.Since(begin)
			if err := h.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		for {
			time.Sleep(held)
			if err := h.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
			h = mustHold(t, m)
			select {
			case waited := <-done:
				if most := 200*time.Microsecond + held; waited > most {
					t.Errorf("waited for %v; want %v at most", waited, most)
				}
				if err := h.Unlock(t.Context()); err != nil {
					t.Fatal(err)
				}
				return
			default:
			}
		}
	})
}

// A waiter that gives up just as it is woken passes the local lock and the lease to the next
// waiter. If there is none, the key is released.
func TestWaiterThatGivesUpWhileWakingBlocksNobody(t *testing.T) {
	for _, others := range []int{0, 1} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, nil)
			for range 300 {
				h := mustHold(t, m)
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				lock := func(ctx context.Context) {
					h, err := m.Hold(ctx)
					if err == nil {
						err = h.Unlock(t.Context())
					}
					done <- err
				}
				go lock(ctx)
				synctest.Wait()
				for range others {
					go lock(t.Context())
				}
				synctest.Wait()
				go cancel()
				if err := h.Unlock(t.Context()); err != nil {
					t.Fatal(err)
				}
				for range 1 + others {
					if err := <-done; err != nil {
						wantErr(t, err, context.Canceled)
					}
				}
				synctest.Wait()
				wantKeyFree(t, n)
			}
		})
	}
}

// slowErrContext is a context whose Err is slow, so that a waiter takes a while to wake.
type slowErrContext struct{ context.Context }

func (d slowErrContext) Err() error {
	time.Sleep(10 * time.Microsecond)
	return d.Context.Err()
}

// A new caller may overtake a waiter during the first moments of its wait (bargingWindow). That
// time must count from the start of the wait, not of the session.
func TestWakingWaiterCanBeOvertaken(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, newDouble(), lingerOptions(ms))
		time.Sleep(time.Second)
		mustHold(t, m).Unlock(t.Context())
		h := mustHold(t, m)
		done := make(chan error, 1)
		go func() {
			h, err := m.Hold(slowErrContext{t.Context()})
			if err == nil {
				err = h.Unlock(t.Context())
			}
			done <- err
		}()
		time.Sleep(20 * time.Microsecond)
		h.Unlock(t.Context())
		begin := time.Now()
		h = mustHold(t, m)
		wantElapsed(t, begin, 0)
		h.Unlock(t.Context())
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
