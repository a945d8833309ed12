package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// faultyLink delays calls, loses requests and loses replies. It stays within the contract: a call
// returns when ctx ends, and a request that has not been applied by then is never applied.
type faultyLink struct {
	mu  sync.Mutex
	rng *rand.Rand
}

func (s *faultyLink) randFloat() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.Float64()
}

// delayOrFail sleeps for a random time, sometimes for as long as a TTL, and then fails at random.
func (s *faultyLink) delayOrFail(ctx context.Context, _ backendtest.Call) error {
	d := time.Duration(s.randFloat() * float64(20*ms))
	if s.randFloat() < 0.1 {
		d *= 50
	}
	if !sleep.For(ctx, d) {
		return ctx.Err()
	}
	if s.randFloat() < 0.2 {
		return errLinkDown
	}
	return nil
}

// exclusionChecker checks every hold against all others.
type exclusionChecker struct {
	t *testing.T

	mu        sync.Mutex
	lastToken backend.Token
	holds     map[*mutex.Hold]bool // the holds that have begun, and are not yet unlocked
	count     int
}

func (w *exclusionChecker) noteLocked(h *mutex.Hold) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count++
	for other := range w.holds {
		if other.Until().After(time.Now()) {
			w.t.Errorf("two hold: tokens %v and %v", other.Token(), h.Token())
		}
	}
	if h.Token() <= w.lastToken {
		w.t.Errorf("token %v after %v", h.Token(), w.lastToken)
	}
	w.lastToken, w.holds[h] = h.Token(), true
}

func (w *exclusionChecker) noteUnlocked(h *mutex.Hold) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.holds, h)
}

// Over a bad network, holds exclude each other, tokens rise, cancelled calls return promptly, and
// no lease is left behind. Callers wait, cancel and unlock too late, and sessions close meanwhile.
func TestHoldsExcludeEachOtherInAStorm(t *testing.T) {
	for seed := range uint64(effort.Rounds(40)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := memory.New(nil)
				s := &faultyLink{rng: rand.New(rand.NewPCG(seed, 0))}
				double := backendtest.New(b)
				double.OnRequest(s.delayOrFail)
				double.OnReply(s.delayOrFail)
				var link backend.Backend = double
				if seed%2 == 1 {
					link = backendtest.Waiting{Double: double}
				}
				w := &exclusionChecker{t: t, holds: make(map[*mutex.Hold]bool)}
				var wg sync.WaitGroup
				for i := range 4 {
					m := newMutex(t, link, &mutex.Options{TTL: time.Second})
					for range 3 {
						wg.Go(func() { contendUntilClosed(t, w, s, m) })
					}
					wg.Go(func() {
						time.Sleep(time.Duration(20+5*i) * time.Second)
						if err := m.Session().Close(t.Context()); errors.Is(err, context.Canceled) {
							t.Error(err)
						}
					})
				}
				wg.Wait()
				if w.count < 3 { // usually there are dozens of holds, but some seeds cause more faults
					t.Errorf("%d holds in half a minute", w.count)
				}
				time.Sleep(2 * time.Second) // a failed Unlock leaves the key locked for a TTL
				synctest.Wait()
				wantKeyFree(t, b)
			})
		})
	}
}

// contendUntilClosed locks and unlocks until the session is closed.
func contendUntilClosed(t *testing.T, w *exclusionChecker, s *faultyLink, m *mutex.Leased) {
	for {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(s.randFloat()*float64(3*time.Second)))
		h, err := m.Hold(ctx)
		if err == nil {
			w.noteLocked(h)
			work := time.Duration(s.randFloat() * float64(400*ms))
			if s.randFloat() < 0.3 {
				work *= 10
			}
			select {
			case <-time.After(work):
			case <-h.Lost():
			}
			if h.Err() == nil && !time.Now().Before(h.Until()) {
				t.Error("not lost, and not valid")
			}
			w.noteUnlocked(h) // the critical section ends before Unlock
			h.Unlock(ctx)
		}
		cancel()
		if errors.Is(err, mutex.ErrClosed) {
			return
		}
	}
}
