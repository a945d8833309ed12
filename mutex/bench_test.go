package mutex_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func lockAndUnlock(b *testing.B, ctx context.Context, m *mutex.Leased) {
	if err := m.Lock(ctx); err != nil {
		b.Error(err)
	}
	if err := m.Unlock(ctx); err != nil {
		b.Error(err)
	}
}

func BenchmarkLockUnlock(b *testing.B) {
	m, err := mutex.New(memory.New(nil), "k", nil)
	if err != nil {
		b.Fatal(err)
	}
	ctx := context.Background()
	b.ReportAllocs()
	for b.Loop() {
		lockAndUnlock(b, ctx, m)
	}
}

func BenchmarkLockUnlockManyKeys(b *testing.B) {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		b.Fatal(err)
	}
	ctx := context.Background()
	var n atomic.Int64
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		m := s.Mutex(fmt.Sprint(n.Add(1)))
		for pb.Next() {
			lockAndUnlock(b, ctx, m)
		}
	})
}

// BenchmarkHandOver passes one lock between many goroutines of one session.
func BenchmarkHandOver(b *testing.B) {
	m, err := mutex.New(memory.New(nil), "k", nil)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	b.SetParallelism(16)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			lockAndUnlock(b, b.Context(), m)
		}
	})
}

func BenchmarkHoldUnlock(b *testing.B) {
	m, err := mutex.New(memory.New(nil), "k", nil)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		h, err := m.Hold(context.Background())
		if err != nil {
			b.Fatal(err)
		}
		if err := h.Unlock(context.Background()); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkRUnlockAmongReaders locks and unlocks many readers, each with a mutex of its own. The time
// for each reader should hardly grow with their number.
func BenchmarkRUnlockAmongReaders(b *testing.B) {
	for _, through := range []string{"fresh", "oldest", "newest", "behind Lockers"} {
		for _, n := range []int{2_000, 20_000} {
			b.Run(fmt.Sprint(through, "/", n), func(b *testing.B) {
				s, err := mutex.NewSession(memory.New(nil), nil)
				if err != nil {
					b.Fatal(err)
				}
				if through == "behind Lockers" {
					l := mutex.RWLocker(b.Context(), s.RWMutex("k"))
					for range n {
						l.RLock()
						defer l.RUnlock()
					}
				}
				readers := make([]*mutex.RWMutex, n)
				for b.Loop() {
					for i := range readers {
						readers[i] = s.RWMutex("k")
						if err := readers[i].RLock(b.Context()); err != nil {
							b.Fatal(err)
						}
					}
					if through == "newest" {
						slices.Reverse(readers)
					}
					for _, m := range readers {
						if through == "fresh" || through == "behind Lockers" {
							m = s.RWMutex("k")
						}
						if err := m.RUnlock(b.Context()); err != nil {
							b.Fatal(err)
						}
					}
				}
				b.ReportMetric(float64(b.Elapsed())/float64(b.N*n), "ns/reader")
			})
		}
	}
}
