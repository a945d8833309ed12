package progress

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// The tests in this file measure the throughput and latency of read locks, which TestProgress does
// not. On a cas store, all readers update the same record, so they conflict unless those updates
// are rare.

// distantTable is a memoryTable with a round trip of about a millisecond.
type distantTable struct{ *memoryTable }

func sleepOneWay() { time.Sleep(400*time.Microsecond + rand.N(200*time.Microsecond)) }

func (d distantTable) Get(ctx context.Context, key string) (cas.Entry, error) {
	sleepOneWay()
	defer sleepOneWay()
	return d.memoryTable.Get(ctx, key)
}

func (d distantTable) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	sleepOneWay()
	defer sleepOneWay()
	return d.memoryTable.Swap(ctx, key, version, data)
}

// newProcess returns the lock of a new session, which ends with the test.
func (d distantTable) newProcess(t *testing.T, layers ...backend.Middleware) *mutex.RWMutex {
	b, err := cas.New(d, nil)
	if err != nil {
		t.Fatal(err)
	}
	s, err := mutex.NewSession(backend.Wrap(b, layers...), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = s.Close(context.Background())
		shutDown(b)
	})
	return s.RWMutex("catalogue")
}

// startReaders starts goroutines in each process, which take read locks in a loop until the test
// ends. The parameter length is the average duration of a read. After each read, the goroutine
// calls done with the time spent on locking and unlocking.
func startReaders(t *testing.T, open func() *mutex.RWMutex, processes, goroutines int, length time.Duration, done func(cost time.Duration)) {
	var all sync.WaitGroup
	for range processes {
		m := open()
		for range goroutines {
			all.Go(func() {
				for t.Context().Err() == nil {
					began := time.Now()
					work := length/2 + rand.N(length)
					err := m.RDo(t.Context(), func(context.Context) error { time.Sleep(work); return nil })
					if err == nil {
						done(time.Since(began) - work)
					} else if t.Context().Err() == nil {
						t.Error(err)
						return
					}
				}
			})
		}
	}
	t.Cleanup(all.Wait)
}

func readsPerSecond(t *testing.T, processes, goroutines int, length time.Duration) (n int64) {
	synctest.Test(t, func(t *testing.T) {
		db := distantTable{newMemoryTable()}
		var reads atomic.Int64
		open := func() *mutex.RWMutex { return db.newProcess(t) }
		startReaders(t, open, processes, goroutines, length, func(time.Duration) { reads.Add(1) })
		time.Sleep(2 * time.Second)
		reads.Store(0)
		time.Sleep(5 * time.Second)
		n = reads.Load() / 5
	})
	return n
}

func TestReadThroughputGrowsWithProcesses(t *testing.T) {
	effort.Full(t, "a fleet of readers")
	few := readsPerSecond(t, 8, 2, 10*time.Millisecond)
	many := readsPerSecond(t, 32, 2, 10*time.Millisecond)
	if many < 3*few {
		t.Errorf("32 processes read %d times a second, and 8 processes %d times; want three times as many", many, few)
	}
}

// A writer forces all reading processes into the store's queue. After it has unlocked, the queue
// must drain, and read locks must become fast again.
func TestReadersRecoverFromAWriter(t *testing.T) {
	effort.Full(t, "a fleet of readers")
	for _, layers := range [][]backend.Middleware{nil, {fencing.Middleware(fencing.NewCounter(0))}} {
		t.Run(fmt.Sprint("fenced: ", layers != nil), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db := distantTable{newMemoryTable()}
				open := func() *mutex.RWMutex { return db.newProcess(t, layers...) }
				var mu sync.Mutex
				var costs []time.Duration
				recovered := time.Now().Add(6 * time.Second)
				startReaders(t, open, 24, 4, 100*time.Millisecond, func(cost time.Duration) {
					mu.Lock()
					defer mu.Unlock()
					if time.Now().After(recovered) {
						costs = append(costs, cost)
					}
				})

				time.Sleep(2 * time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				if err := open().Do(ctx, func(context.Context) error { return nil }); err != nil {
					t.Fatal(err)
				}

				time.Sleep(time.Until(recovered) + 5*time.Second)
				mu.Lock()
				defer mu.Unlock()
				slices.Sort(costs)
				if got, want := costs[len(costs)*9/10], 5*time.Millisecond; got > want {
					t.Errorf("a tenth of the read locks cost %v or more, want at most %v", got, want)
				}
			})
		})
	}
}
