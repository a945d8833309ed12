package kubernetes_test

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/kubetest"
)

// BenchmarkLocks has clients lock and unlock without a pause. etcd syncs each write to disk.
func BenchmarkLocks(b *testing.B) {
	c := testCluster{Cluster: kubetest.Start(b)}
	b.Run("1-client", func(b *testing.B) { benchmarkCycles(b, c, 1, 1) })
	b.Run("8-clients-8-keys", func(b *testing.B) { benchmarkCycles(b, c, 8, 8) })
	b.Run("8-clients-1-key", func(b *testing.B) { benchmarkCycles(b, c, 8, 1) })
}

func benchmarkCycles(b *testing.B, c testCluster, clients, keys int) {
	var requests, started atomic.Int64
	var all []*mutex.Leased
	for i := range clients {
		backend := openBackend(b, c.configWithHook(func(*http.Request) { requests.Add(1) }), c.Name, kubernetes.Options{})
		must(b, backend.Check(b.Context()))
		all = append(all, newSession(b, backend, nil).Mutex(fmt.Sprint("key-", i%keys)))
	}
	requests.Store(0)
	b.ResetTimer()
	var wg sync.WaitGroup
	for _, m := range all {
		wg.Go(func() {
			for started.Add(1) <= int64(b.N) {
				h, err := m.Hold(b.Context())
				if err == nil {
					err = h.Unlock(b.Context())
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "cycles/s")
	b.ReportMetric(float64(requests.Load())/float64(b.N), "requests/cycle")
}
