package mutex_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// Passing the lock between goroutines of a session must cost at most one Release and one Acquire,
// however many goroutines wait, and even if the backend has no Wait.
func TestHandOverCostsTheSameHoweverManyGoroutinesWait(t *testing.T) {
	for _, waiters := range []int{3, 30, 300} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			m := newMutex(t, n, nil)
			lockConcurrently(t, waiters, func(int) mutex.Mutex { return m })
			if got := len(n.Calls()); got > 2*waiters {
				t.Errorf("%d calls for %d holds; want two each at most", got, waiters)
			}
		})
	}
}

// If the backend keeps the queue, as memory does, the number of requests of a waiting process does
// not depend on how many others wait.
func TestHandOverCostsTheSameHoweverManyProcessesQueue(t *testing.T) {
	for _, waiters := range []int{3, 30, 300} {
		runInBubble(t, func(t *testing.T) {
			inner := memory.New(nil)
			w := backendtest.Waiting{Double: backendtest.New(inner)}
			lockConcurrently(t, waiters, func(int) mutex.Mutex { return newMutex(t, w, nil) })
			if got := len(w.Calls()); got > 3*waiters { // an Acquire, a Wait and a Release
				t.Errorf("%d calls for %d holds; want three each at most", got, waiters)
			}
		})
	}
}

// lockConcurrently starts the given number of goroutines, which all lock one key at the same
// moment, and hold it for a millisecond each.
func lockConcurrently(t *testing.T, many int, mutexOf func(i int) mutex.Mutex) {
	t.Helper()
	var all sync.WaitGroup
	for i := range many {
		m := mutexOf(i)
		all.Go(func() {
			if err := m.Lock(t.Context()); err != nil {
				t.Error(err)
				return
			}
			time.Sleep(ms)
			if err := m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// Memory does not grow with the number of names that were locked.
func TestMemoryIsBoundedOverManyNames(t *testing.T) {
	effort.Full(t, "what many keys or clients cost")
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		t.Fatal(err)
	}
	names := func(n int) uint64 {
		for i := range n {
			err := s.Mutex(fmt.Sprint("name-", i)).Do(t.Context(), func(context.Context) error { return nil })
			if err != nil {
				t.Fatal(err)
			}
		}
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	few, many := names(1000), names(20_000)
	if s.LocalLocks() != 0 || many > few+1<<20 {
		t.Errorf("%d bytes after 1,000 names, %d after 20,000, and %d keys are remembered", few, many, s.LocalLocks())
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
