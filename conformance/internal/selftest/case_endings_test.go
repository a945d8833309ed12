package selftest_test

import (
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// A goroutine that all clients share, or that the next client replaces, must not count as a leak.
func TestSharedGoroutinesAreNoLeak(t *testing.T) {
	for _, around := range []func(*testing.T, func(*testing.T)){nil, synctest.Test} {
		stop := make(chan struct{})
		var once sync.Once
		var mu sync.Mutex
		var latest chan struct{}
		run := func(t *testing.T) {
			stop, once, latest = make(chan struct{}), sync.Once{}, nil
			suite.Check(t, suite.Harness{New: func(testing.TB) backend.Backend {
				once.Do(func() { go func() { <-stop }() })
				mu.Lock()
				defer mu.Unlock()
				if latest != nil {
					close(latest)
				}
				mine := make(chan struct{})
				latest = mine
				go func() { <-mine }()
				return memory.New(nil)
			}}, "endings/nothing-stays")
			close(stop)
			close(latest)
		}
		if around == nil {
			run(t)
		} else {
			around(t, run)
		}
	}
}

// A client that is closed before its case ends is cleaned up like a test. Its context is cancelled
// first. Then its cleanups run once each in reverse order, even if one of them calls Goexit.
func TestShortLivedClientsRunCleanupsInReverseOrder(t *testing.T) {
	var mu sync.Mutex
	closed := make(map[testing.TB][]int)
	h := suite.Harness{New: func(t testing.TB) backend.Backend {
		for i := range 3 {
			t.Cleanup(func() {
				mu.Lock()
				defer mu.Unlock()
				if closed[t] = append(closed[t], i); t.Context().Err() == nil {
					t.Error("the context is still alive")
				}
				if i == 1 {
					runtime.Goexit()
				}
			})
		}
		return memory.New(nil)
	}}
	if r := recordCase(t, h, "endings/nothing-stays"); r.failed {
		t.Error(r)
	}
	for _, order := range closed {
		if !slices.Equal(order, []int{2, 1, 0}) {
			t.Errorf("closed in the order %v", order)
		}
	}
	if len(closed) < 2 {
		t.Errorf("%d clients were closed", len(closed))
	}
}

// A client takes 20 s to close, and its goroutines end meanwhile. The suite must report no leak.
func TestSlowCloseIsNoLeak(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.onCancelledWait(func() { go time.Sleep(3 * time.Second) })
		f.close = func() { time.Sleep(20 * time.Second) }
	})
	if r := recordCase(t, h, "endings/nothing-stays"); r.failed {
		t.Error(r)
	}
}
