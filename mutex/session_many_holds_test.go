package mutex_test

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// An idle hold needs no goroutine.
//
// The test runs in a synctest bubble, so that no time passes while it takes the locks. Otherwise
// the session would briefly start a goroutine to store the description of each hold that is a
// second old.
func TestTenThousandHoldsNeedNoGoroutines(t *testing.T) {
	effort.Full(t, "thousands of idle holds")
	runInBubble(t, func(t *testing.T) {
		const many = 10_000
		// With this TTL, no renewal is due during the test.
		s, err := mutex.NewSession(memory.New(nil), &mutex.Options{TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		keys := make([]string, many)
		for i := range keys {
			keys[i] = fmt.Sprint("key-", i)
		}
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		goroutines := runtime.NumGoroutine()
		holds := make([]*mutex.Hold, many)
		for i, key := range keys {
			if holds[i], err = s.Mutex(key).Hold(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := runtime.NumGoroutine() - goroutines; got > 10 {
			t.Errorf("%d goroutines for %d holds", got, many)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		t.Logf("%d bytes a hold, the memory backend's part included", (after.HeapAlloc-before.HeapAlloc)/many)
		if err := s.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := s.LocalLocks(); got != many {
			t.Errorf("%d local locks; want them locked until Unlock", got)
		}
		for _, h := range holds {
			wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
		}
		if got := s.LocalLocks(); got != 0 {
			t.Errorf("%d local locks; want none", got)
		}
	})
}

// When many holds renew against a dead server, the number of concurrent calls is bounded, and every
// loss is signalled in time.
func TestManyRenewalsAreBoundedAndDelayNoLoss(t *testing.T) {
	effort.Full(t, "thousands of holds in an outage")
	runInBubble(t, func(t *testing.T) {
		const many = 2000
		n := newDouble()
		var now, most atomic.Int64
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			most.Store(max(most.Load(), now.Add(1)))
			defer now.Add(-1)
			return neverAnswer(ctx, l)
		})
		s, err := mutex.NewSession(n, nil)
		if err != nil {
			t.Fatal(err)
		}
		begin := time.Now()
		var holds []*mutex.Hold
		for i := range many {
			h, err := s.Mutex(fmt.Sprint(i)).Hold(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			holds = append(holds, h)
		}
		time.Sleep(defaultValidity - 2*ms)
		for _, h := range holds {
			if h.Err() != nil {
				t.Fatal("lost too early")
			}
		}
		for _, h := range holds {
			<-h.Lost()
		}
		wantElapsed(t, begin, defaultValidity-ms)
		if got := most.Load(); got == 0 || got > 256 {
			t.Errorf("%d renewals at a time", got)
		}
		for _, h := range holds {
			wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
		}
		time.Sleep(time.Minute) // let the calls in flight end
	})
}
