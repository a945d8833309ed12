package endtoend

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// Each worker computes for a time slice of at least 10 ms, so every reply waits for the processor
// for several times NodeTimeout. The test is not parallel, since it keeps the whole process busy.
func TestBusyJobKeepsItsLockOnAQuorum(t *testing.T) {
	const workers, wantRenewals = 64, 3
	var urls []string
	for _, s := range redistest.Start(t, redistest.Redis8, 3) {
		urls = append(urls, "redis://"+s.Addr)
	}
	o := &redis.Options{Unguarded: true, Quorum: quorum.Options{NodeTimeout: 200 * time.Millisecond}}
	q, err := redis.OpenQuorum(t.Context(), o, urls...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mustClose(t, q) })
	s := newSession(t, q, &mutex.Options{TTL: 30 * time.Second, RenewEvery: 2 * time.Second})

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	h, err := s.Mutex("job").Hold(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := h.Context(t.Context())
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for ctx.Err() == nil {
			}
		})
	}
	defer all.Wait()
	defer stop()

	until := h.Until()
	for renewals := 0; renewals < wantRenewals; {
		time.Sleep(100 * time.Millisecond)
		if ctx.Err() != nil {
			t.Fatalf("after %d renewals: %v", renewals, context.Cause(ctx))
		}
		if now := h.Until(); now.Sub(until) > time.Second {
			until = now
			renewals++
		}
	}
}
