//go:build unix

package command

import (
	"context"
	"database/sql"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	_ "modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
	"github.com/distmutex/distmutex/test/internal/kubetest"
	"github.com/distmutex/distmutex/test/internal/s3test"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// backendOpener makes a backend with connections of its own, as another process would.
type backendOpener func() (backend.Backend, error)

// BenchmarkStores measures what a lock costs on each store, through package mutex and on loopback:
//
//	go test ./test/stores/command -run '^$' -bench Stores
//
// make bench runs it for doc/performance.md, and relies on the names of the stores and units.
//
// cycle-ms is the median time of Lock and Unlock of a free key. hand-over-ms is the median time
// from the start of an Unlock until a waiter on another backend has the lock, after a hold of about
// 100 ms. A waiter that polls is slower after a longer hold.
//
// Each store runs as its page recommends. Redis keeps its locks in memory, and SQLite syncs only at
// checkpoints. The others sync each write to disk.
func BenchmarkStores(b *testing.B) {
	for _, s := range []struct {
		name  string
		start func(*testing.B) backendOpener
	}{
		{"Redis", func(b *testing.B) backendOpener {
			urls := startRedis(b, 1)
			return func() (backend.Backend, error) { return redis.Open(b.Context(), nil, urls...) }
		}},
		{"quorum", func(b *testing.B) backendOpener {
			urls := startRedis(b, 3)
			q, err := redis.OpenQuorum(b.Context(), nil, urls...)
			must(b, err)
			defer q.Close(b.Context())
			must(b, q.DeclareNew(b.Context()))
			return func() (backend.Backend, error) { return redis.Open(b.Context(), nil, urls...) }
		}},
		{"PostgreSQL", func(b *testing.B) backendOpener {
			s := sqltest.PostgreSQL(b, "fsync=on")
			return func() (backend.Backend, error) {
				return sqldb.New(withPoolSize(s.Open(b), 4), sqldb.PostgreSQL, &sqldb.Options{Listen: listenTo(s.DSN(s.Addr))})
			}
		}},
		{"MariaDB", func(b *testing.B) backendOpener {
			s := sqltest.MySQL(b, "--innodb-flush-log-at-trx-commit=1")
			return func() (backend.Backend, error) { return sqldb.New(withPoolSize(s.Open(b), 4), sqldb.MySQL, nil) }
		}},
		{"SQLite", func(b *testing.B) backendOpener {
			dsn := "file:" + filepath.Join(b.TempDir(), "locks.db") + "?_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)"
			return func() (backend.Backend, error) {
				return sqldb.New(withPoolSize(sqltest.Open(b, "sqlite", dsn), 1), sqldb.SQLite, nil)
			}
		}},
		{"Kubernetes", func(b *testing.B) backendOpener {
			c := kubetest.Start(b)
			return func() (backend.Backend, error) { return kubernetes.New(c.Config, c.Name, nil) }
		}},
		{"etcd", func(b *testing.B) backendOpener {
			c := etcdtest.Start(b, etcdtest.Options{Members: 3, Fsync: true})
			return func() (backend.Backend, error) { return etcd.New(c.Client(b), nil) }
		}},
		{"MinIO", func(b *testing.B) backendOpener {
			s := s3test.MinIO(b)
			return func() (backend.Backend, error) { return s3.New(s.Client(b), s3test.Bucket, nil) }
		}},
	} {
		b.Run(s.name, func(b *testing.B) {
			open := s.start(b)
			first, second := newBenchSession(b, open), newBenchSession(b, open)
			handOver := measureHandOvers(b, first.Mutex("contended"), second.Mutex("contended"))
			var cycles []time.Duration
			for m := first.Mutex("free"); b.Loop(); {
				began := time.Now()
				must(b, m.Lock(b.Context()))
				must(b, m.Unlock(b.Context()))
				cycles = append(cycles, time.Since(began))
			}
			b.ReportMetric(medianMS(cycles), "cycle-ms")
			b.ReportMetric(medianMS(handOver), "hand-over-ms")
		})
	}
}

func newBenchSession(b *testing.B, open backendOpener) *mutex.Session {
	store, err := open()
	must(b, err)
	s, err := mutex.NewSession(store, nil)
	must(b, err)
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
		defer cancel()
		must(b, s.Close(ctx))
		must(b, backend.Close(ctx, store))
	})
	return s
}

// measureHandOvers passes a lock back and forth, and returns how long each hand-over took. It
// leaves out the first two hand-overs, in which the waiters connect and subscribe. It varies the
// length of the holds, so that the releases are spread over a waiter's polling interval.
func measureHandOvers(b *testing.B, holder, waiter mutex.Mutex) (took []time.Duration) {
	const warmUp, rounds = 2, 15
	must(b, holder.Lock(b.Context()))
	for i := range warmUp + rounds {
		var granted time.Time
		locked := make(chan error, 1)
		go func() {
			err := waiter.Lock(b.Context())
			granted = time.Now()
			locked <- err
		}()
		time.Sleep(70*time.Millisecond + time.Duration(i)*4*time.Millisecond)
		began := time.Now()
		must(b, holder.Unlock(b.Context()))
		must(b, <-locked)
		took, holder, waiter = append(took, granted.Sub(began)), waiter, holder
	}
	must(b, holder.Unlock(b.Context()))
	return took[warmUp:]
}

func medianMS(all []time.Duration) float64 {
	slices.Sort(all)
	return all[len(all)/2].Seconds() * 1000
}

func withPoolSize(db *sql.DB, size int) *sql.DB {
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	return db
}

func listenTo(dsn string) sqldb.ListenFunc {
	return func(ctx context.Context, channel string, notify func(string)) error {
		conn, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		if _, err := conn.Exec(ctx, "LISTEN "+channel); err != nil {
			return err
		}
		for {
			n, err := conn.WaitForNotification(ctx)
			if err != nil {
				return err
			}
			notify(n.Payload)
		}
	}
}
