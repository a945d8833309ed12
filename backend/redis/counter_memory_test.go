package redis_test

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// BenchmarkMemoryAfterManyNames locks b.N names once each, and reports how much the server's memory
// has grown: at once, and when the shortened counters have expired. Run it with -benchtime=1000000x.
func BenchmarkMemoryAfterManyNames(b *testing.B) {
	flavours := redistest.Flavours()
	flavour := flavours[min(1, len(flavours)-1)]
	redistest.NeedsReal(b, flavour)
	for _, life := range []time.Duration{0, time.Minute} {
		b.Run(fmt.Sprint(flavour, "/CounterLife=", life), func(b *testing.B) {
			c := redistest.Start(b, flavour, 1)[0].Client()
			used := func() float64 {
				n, err := strconv.ParseFloat(c.InfoMap(b.Context(), "memory").Item("Memory", "used_memory"), 64)
				if err != nil {
					b.Fatal(err)
				}
				return n / 1e6
			}
			before := used()
			lockNames(b, silent(b, c, redis.Options{CounterLife: life}))
			b.StopTimer()
			b.ReportMetric(used()-before, "MB")
			if life > 0 && b.N >= 1_000_000 {
				time.Sleep(life + 30*time.Second)
				b.ReportMetric(used()-before, "MB-90s-later")
			}
			b.ReportMetric(float64(c.DBSize(b.Context()).Val()), "keys-left")
		})
	}
}

func lockNames(b *testing.B, locks *redis.Backend) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range 256 {
		wg.Go(func() {
			for i := next.Add(1); i <= int64(b.N); i = next.Add(1) {
				held, err := locks.Acquire(b.Context(), lease(fmt.Sprintf("order:%017d", i), 30*time.Second))
				if err == nil {
					err = locks.Release(b.Context(), held)
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}
