package mutex_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// Whoever locks again at once overtakes one who still has to wake, but not for long.
func TestNobodyIsOvertakenForLong(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const held = 50 * time.Microsecond
		m := newMutex(t, newNetwork(), &mutex.Options{HandOver: time.Second})
		done := make(chan time.Duration, 1)
		h := hold(t, m)
		go func() {
			begin := time.Now()
			h := hold(t, m)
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
			h = hold(t, m)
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

// A waiter that gives up just as it is woken leaves the local lock, and the lease, to the
// next waiter, or the key to others.
func TestWhoIsCalledAndGivesUpHoldsNobodyUp(t *testing.T) {
	for _, others := range []int{0, 1} {
		bubble(t, func(t *testing.T) {
			n := newNetwork()
			m := newMutex(t, n, nil)
			for range 300 {
				h := hold(t, m)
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
				free(t, n)
			}
		})
	}
}

// drowsy is the context of who takes a while to look when called.
type drowsy struct{ context.Context }

func (d drowsy) Err() error {
	time.Sleep(10 * time.Microsecond)
	return d.Context.Err()
}

// That holds as long as the session lasts, and for each who waits.
func TestWhoStillHasToWakeIsOvertaken(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := newMutex(t, newNetwork(), lingering(ms))
		time.Sleep(time.Second)
		hold(t, m).Unlock(t.Context())
		h := hold(t, m)
		done := make(chan error, 1)
		go func() {
			h, err := m.Hold(drowsy{t.Context()})
			if err == nil {
				err = h.Unlock(t.Context())
			}
			done <- err
		}()
		time.Sleep(20 * time.Microsecond)
		h.Unlock(t.Context())
		begin := time.Now()
		h = hold(t, m)
		wantNow(t, begin, 0)
		h.Unlock(t.Context())
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
