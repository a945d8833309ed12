package etcd_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// lockFunc locks one key for one client, which has a connection of its own.
type lockFunc func(context.Context) (unlock func(context.Context) error, err error)

var libraries = []struct {
	name string
	open func(b *testing.B, client *clientv3.Client) lockFunc
}{
	{"distmutex", func(b *testing.B, client *clientv3.Client) lockFunc {
		m := newSession(b, newBackend(b, client, etcd.Options{}), nil).Mutex("bench")
		return func(ctx context.Context) (func(context.Context) error, error) {
			h, err := m.Hold(ctx)
			return h.Unlock, err
		}
	}},
	{"concurrency", func(b *testing.B, client *clientv3.Client) lockFunc {
		s, err := concurrency.NewSession(client)
		must(b, err)
		b.Cleanup(func() { s.Close() })
		m := concurrency.NewMutex(s, "bench")
		return func(ctx context.Context) (func(context.Context) error, error) { return m.Unlock, m.Lock(ctx) }
	}},
}

// compareLibraries runs a scenario for both libraries on one cluster that syncs to disk. The
// libraries take turns in short rounds, so that a change in the machine's load affects both. round
// returns the time that it has measured. The benchmark reports each library's median, and how many
// times as fast distmutex is.
func compareLibraries(b *testing.B, clients int, round func(locks []lockFunc) time.Duration) {
	c := etcdtest.Start(b, etcdtest.Options{Members: 3, Fsync: true})
	locks := make([][]lockFunc, len(libraries))
	times := make([][]time.Duration, len(libraries))
	members := make([]*clientv3.Client, clients)
	for i := range members {
		members[i] = c.Client(b)
	}
	for i, library := range libraries {
		for _, client := range members {
			locks[i] = append(locks[i], library.open(b, client))
		}
		round(locks[i])
	}
	for b.Loop() {
		for i := range libraries {
			times[i] = append(times[i], round(locks[i]))
		}
	}
	var medians []float64
	for i, library := range libraries {
		slices.Sort(times[i])
		medians = append(medians, times[i][len(times[i])/2].Seconds()*1000)
		b.ReportMetric(medians[i], "ms-"+library.name)
	}
	b.ReportMetric(medians[1]/medians[0], "times-as-fast")
	b.ReportMetric(0, "ns/op")
}

// meanCycleTime returns the mean time from one grant to the next, while all clients lock and
// unlock.
func meanCycleTime(b *testing.B, locks []lockFunc, n int64) time.Duration {
	var started, holders atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	for _, lock := range locks {
		wg.Go(func() {
			for started.Add(1) <= n {
				unlock, err := lock(b.Context())
				if err == nil {
					if holders.Add(1) != 1 {
						b.Error("two clients hold the lock")
					}
					holders.Add(-1)
					err = unlock(b.Context())
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	return time.Since(began) / time.Duration(n)
}

func BenchmarkAlone(b *testing.B) {
	compareLibraries(b, 1, func(locks []lockFunc) time.Duration { return meanCycleTime(b, locks, 6) })
}

func BenchmarkContended(b *testing.B) {
	for _, clients := range []int{2, 8, 32} {
		b.Run(fmt.Sprint(clients), func(b *testing.B) {
			compareLibraries(b, clients, func(locks []lockFunc) time.Duration { return meanCycleTime(b, locks, int64(20+12*clients)) })
		})
	}
}

// BenchmarkHandOver measures from the call of Unlock until a waiter's Lock returns. The hold lasts
// long enough for either library's watch to have caught up.
func BenchmarkHandOver(b *testing.B) {
	compareLibraries(b, 2, func(locks []lockFunc) time.Duration {
		unlock, err := locks[0](b.Context())
		must(b, err)
		granted := make(chan time.Time)
		go func() {
			unlock, err := locks[1](b.Context())
			at := time.Now()
			if err == nil {
				err = unlock(b.Context())
			}
			if err != nil {
				b.Error(err)
			}
			granted <- at
		}()
		time.Sleep(130 * time.Millisecond)
		began := time.Now()
		must(b, unlock(b.Context()))
		return (<-granted).Sub(began)
	})
}
