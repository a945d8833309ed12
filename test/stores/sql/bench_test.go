package sql_test

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// lockFunc locks a key through one client with its own connections, and returns the function that
// unlocks.
type lockFunc func(ctx context.Context, key string) (unlock func() error, err error)

func (d *database) distmutexLocker(b *testing.B, c *statementCounter, o sqldb.Options) lockFunc {
	db := d.openPool(b, "")
	if d.dialect == sqldb.PostgreSQL {
		db = c.open(b, d.dsn)
	}
	backend := d.newBackend(b, db, o)
	must(b, backend.Check(b.Context()))
	s := newSession(b, backend, nil)
	return func(ctx context.Context, key string) (func() error, error) {
		h, err := s.Mutex(key).Hold(ctx)
		return func() error { return h.Unlock(ctx) }, err
	}
}

func (d *database) advisoryLocker(b *testing.B, c *statementCounter) lockFunc {
	conn, err := c.open(b, d.dsn).Conn(b.Context())
	must(b, err)
	b.Cleanup(func() { conn.Close() })
	return func(ctx context.Context, key string) (func() error, error) {
		h := fnv.New32a()
		h.Write([]byte(key))
		_, err := conn.ExecContext(ctx, "SELECT pg_advisory_lock($1::bigint)", int64(h.Sum32()))
		return func() error {
			_, err := conn.ExecContext(ctx, "SELECT pg_advisory_unlock($1::bigint)", int64(h.Sum32()))
			return err
		}, err
	}
}

// BenchmarkLocks measures each database as doc/stores/ recommends to run it: the servers sync each
// commit to disk.
func BenchmarkLocks(b *testing.B) {
	b.Run("PostgreSQL", func(b *testing.B) {
		pg := sqltest.PostgreSQL(b, "fsync=on")
		d := newServerDatabase(sqldb.PostgreSQL, pg, pg)
		benchmarkScenarios(b, "listen", func(b *testing.B, c *statementCounter) lockFunc {
			return d.distmutexLocker(b, c, sqldb.Options{Listen: listenTo(d.dsn)})
		})
		benchmarkScenarios(b, "poll", func(b *testing.B, c *statementCounter) lockFunc { return d.distmutexLocker(b, c, sqldb.Options{}) })
		benchmarkScenarios(b, "pg_advisory_lock", d.advisoryLocker)
	})
	b.Run("MySQL", func(b *testing.B) {
		my := sqltest.MySQL(b, "--innodb-flush-log-at-trx-commit=1")
		d := newServerDatabase(sqldb.MySQL, my, my)
		benchmarkScenarios(b, "poll", func(b *testing.B, c *statementCounter) lockFunc { return d.distmutexLocker(b, c, sqldb.Options{}) })
	})
	b.Run("SQLite", func(b *testing.B) {
		d := &database{dialect: sqldb.SQLite, driver: "sqlite", dsn: sqliteDSN(b)}
		benchmarkScenarios(b, "poll", func(b *testing.B, c *statementCounter) lockFunc { return d.distmutexLocker(b, c, sqldb.Options{}) })
	})
}

func benchmarkScenarios(b *testing.B, name string, open func(*testing.B, *statementCounter) lockFunc) {
	b.Run(name+"/1-client", func(b *testing.B) { benchmarkCycles(b, open, 1, 1) })
	b.Run(name+"/8-clients-8-keys", func(b *testing.B) { benchmarkCycles(b, open, 8, 8) })
	b.Run(name+"/8-clients-1-key", func(b *testing.B) { benchmarkCycles(b, open, 8, 1) })
	b.Run(name+"/hand-over", func(b *testing.B) { benchmarkHandOvers(b, open) })
}

// benchmarkCycles has clients lock and unlock without a pause.
func benchmarkCycles(b *testing.B, open func(*testing.B, *statementCounter) lockFunc, clients, keys int) {
	var statements statementCounter
	var all []lockFunc
	for range clients {
		all = append(all, open(b, &statements))
	}
	var started atomic.Int64
	var wg sync.WaitGroup
	statements.Store(0)
	b.ResetTimer()
	for i, lock := range all {
		wg.Go(func() {
			for key := fmt.Sprint("key ", i%keys); started.Add(1) <= int64(b.N); {
				unlock, err := lock(b.Context(), key)
				if err == nil {
					err = unlock()
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "cycles/s")
	if n := statements.Load(); n > 0 { // statements are counted only with pgx
		b.ReportMetric(float64(n)/float64(b.N), "statements/cycle")
	}
}

// benchmarkHandOvers measures the time from the start of an Unlock until a waiter has the lock.
// Each hold lasts long enough for the waiter's polling interval to reach its maximum.
func benchmarkHandOvers(b *testing.B, open func(*testing.B, *statementCounter) lockFunc) {
	holder, waiter := open(b, new(statementCounter)), open(b, new(statementCounter))
	var took []time.Duration
	for b.Loop() {
		for i := range 7 {
			unlock, err := holder(b.Context(), "long")
			must(b, err)
			got := make(chan time.Time)
			go func() {
				unlock, err := waiter(b.Context(), "long")
				at := time.Now()
				if err == nil {
					err = unlock()
				}
				if err != nil {
					b.Error(err)
				}
				got <- at
			}()
			time.Sleep(1100*time.Millisecond + time.Duration(i)*15*time.Millisecond)
			began := time.Now()
			must(b, unlock())
			took = append(took, (<-got).Sub(began))
		}
	}
	slices.Sort(took)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(took[len(took)/2].Seconds()*1000, "median-ms")
	b.ReportMetric(took[len(took)-1].Seconds()*1000, "max-ms")
}
