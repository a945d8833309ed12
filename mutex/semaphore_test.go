package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// withRandomLatency delays each request and each answer by up to a millisecond.
func withRandomLatency(b backend.Backend) backend.Backend {
	n := backendtest.New(b)
	n.OnRequest(func(context.Context, backendtest.Call) error { time.Sleep(rand.N(ms)); return nil })
	n.OnReply(func(context.Context, backendtest.Call) error { time.Sleep(rand.N(ms)); return nil })
	return backendtest.Waiting{Double: n}
}

// Processes that want one, some or all slots get them in time. Never are more than n slots in use.
func TestSemaphoreLetsInAtMostN(t *testing.T) {
	for name, servers := range map[string]int{"one": 1, "quorum": 3} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				nodes := make([]backend.Backend, servers)
				for i := range nodes {
					nodes[i] = memory.New(nil)
				}
				const n = 4
				var inside, most atomic.Int64
				var wg sync.WaitGroup
				for _, weight := range []int{1, 1, 1, 1, 1, 1, 2, 2, 3, 4} {
					b := withRandomLatency(nodes[0])
					if servers > 1 {
						q, err := quorum.New([]backend.Backend{withRandomLatency(nodes[0]), withRandomLatency(nodes[1]), withRandomLatency(nodes[2])}, nil)
						wantNoErr(t, err)
						b = q
					}
					pool := newSession(t, b, nil).Semaphore("pool", n)
					for range 2 { // goroutines of one process
						wg.Go(func() {
							ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
							defer cancel()
							for range 10 {
								err := pool.Do(ctx, weight, func(context.Context) error {
									now := inside.Add(int64(weight))
									for old := most.Load(); now > old && !most.CompareAndSwap(old, now); old = most.Load() {
									}
									time.Sleep(5*ms + rand.N(10*ms))
									inside.Add(-int64(weight))
									return nil
								})
								if err != nil {
									t.Errorf("weight %d: %v", weight, err)
									return
								}
							}
						})
					}
				}
				wg.Wait()
				if most.Load() != n {
					t.Errorf("at most %d were inside at once, want %d", most.Load(), n)
				}
				time.Sleep(time.Minute) // let the abandoned attempts end
			})
		})
	}
}

// Readers take one slot each, without a pause. A writer that needs all slots still gets its turn.
func TestCallerThatWantsAllSlotsDoesNotStarve(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		mem := memory.New(nil)
		done := make(chan struct{})
		var wg sync.WaitGroup
		for range 8 {
			pool := newSession(t, withRandomLatency(mem), nil).Semaphore("pool", 4)
			wg.Go(func() {
				for !isClosed(done) {
					wantNoErr(t, pool.Do(t.Context(), 1, func(context.Context) error { time.Sleep(rand.N(10 * ms)); return nil }))
				}
			})
		}
		time.Sleep(100 * ms)
		writer := newSession(t, withRandomLatency(mem), nil).Semaphore("pool", 4)
		for range 5 {
			begin := time.Now()
			wantNoErr(t, writer.Do(t.Context(), 4, func(context.Context) error { return nil }))
			if waited := time.Since(begin); waited > time.Second {
				t.Errorf("the writer waited for %v", waited)
			}
		}
		close(done)
		wg.Wait()
		time.Sleep(time.Minute)
	})
}

// A slot or the queue lock is lost while the caller waits for the other slot. The caller releases
// all its locks, and starts again.
func TestSemaphoreStartsAnewAfterALoss(t *testing.T) {
	for _, part := range []string{"pool#0", "pool#door"} {
		t.Run(part, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				busy := newMutexForKey(t, n.Inner, "pool#1")
				wantNoErr(t, busy.Lock(t.Context()))
				time.AfterFunc(time.Second, func() { deleteKey(t, n, part) })
				var waiting int
				time.AfterFunc(20*time.Second, func() {
					waiting = len(n.Calls("release"))
					wantNoErr(t, busy.Unlock(t.Context()))
				})
				hs, err := newSession(t, n, nil).Semaphore("pool", 2).Acquire(t.Context(), 2)
				wantNoErr(t, err)
				if waiting == 0 {
					t.Error("nothing was given back after the loss")
				}
				wantNoErr(t, hs.Err())
				wantNoErr(t, hs.Unlock(t.Context()))
				time.Sleep(time.Minute)
				wantKeysFree(t, n.Inner, "pool#0", "pool#1", "pool#door")
			})
		})
	}
}

// MaxHold counts from the end of the wait, and MinHold does not apply to the slots of a call that
// has failed.
func TestSemaphoreThatGivesUpKeepsNothing(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		mem := memory.New(nil)
		pool := newSession(t, mem, &mutex.Options{MinHold: 5 * time.Second, MaxHold: time.Minute}).Semaphore("pool", 3)
		busy := newMutexForKey(t, mem, "pool#2")
		wantNoErr(t, busy.Lock(t.Context()))
		_, err := pool.TryAcquire(t.Context(), 3)
		wantErr(t, err, mutex.ErrHeld)
		if !strings.Contains(fmt.Sprint(err), `"pool"`) {
			t.Errorf("the error names no semaphore: %v", err)
		}
		wantKeysFree(t, mem, "pool#0", "pool#1", "pool#door")

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin := time.Now()
		_, err = pool.Acquire(ctx, 3)
		wantErr(t, err, mutex.ErrHeld, context.DeadlineExceeded)
		wantElapsed(t, begin, time.Second)
		time.Sleep(ms)
		wantKeysFree(t, mem, "pool#0", "pool#1", "pool#door")

		time.AfterFunc(50*time.Second, func() { wantNoErr(t, busy.Unlock(t.Context())) })
		hs, err := pool.Acquire(t.Context(), 3)
		wantNoErr(t, err)
		begin = time.Now()
		<-hs.Lost()
		wantElapsed(t, begin, time.Minute-ms)
		wantErr(t, hs.Unlock(t.Context()), mutex.ErrLost)
		time.Sleep(time.Minute)
	})
}

func TestSemaphoreReportsAProcessWithALargerSize(t *testing.T) {
	for _, larger := range []bool{true, false} {
		runInBubble(t, func(t *testing.T) {
			mem := memory.New(nil)
			n := 2
			if larger {
				n = 3
			}
			all, err := newSession(t, mem, nil).Semaphore("pool", n).Acquire(t.Context(), n)
			wantNoErr(t, err)
			var reports []string
			o := &mutex.Options{Report: func(key string, err error) { reports = append(reports, key+": "+err.Error()) }}
			pool := newSession(t, mem, o).Semaphore("pool", 2)
			time.AfterFunc(time.Minute, func() { wantNoErr(t, all.Unlock(t.Context())) })
			wantNoErr(t, pool.Do(t.Context(), 1, func(context.Context) error { return nil }))
			if got := len(reports) == 1 && strings.Contains(reports[0], "more than 2"); got != larger {
				t.Errorf("another allows %d, and the reports are %q", n, reports)
			}
		})
	}
}

func TestSemaphoreSendsNothingOnMisuse(t *testing.T) {
	n := newDouble()
	s := newSession(t, n, nil)
	var invalid *backend.InvalidError
	for _, pool := range []*mutex.Semaphore{s.Semaphore("", 3), s.Semaphore("pool", 0), s.Semaphore("pool", 1)} {
		if _, err := pool.Acquire(t.Context(), 2); !errors.As(err, &invalid) {
			t.Errorf("error is %v", err)
		}
	}
	if _, err := s.Semaphore("pool", 3).TryAcquire(t.Context(), 0); !errors.As(err, &invalid) {
		t.Errorf("error is %v", err)
	}
	if calls := n.Verbs(); !slices.Equal(calls, nil) {
		t.Errorf("it sent %v", calls)
	}
}

func TestSemaphoreWaitsForAServer(t *testing.T) {
	for weight := 1; weight <= 3; weight++ {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			beginOutage(n, 5*time.Second)
			pool := newSession(t, n, nil).Semaphore("k", 3)
			_, err := pool.TryAcquire(t.Context(), weight)
			wantErr(t, err, backend.ErrUnavailable)
			wantNoErr(t, pool.Do(t.Context(), weight, func(context.Context) error { return nil }))
		})
	}
}
