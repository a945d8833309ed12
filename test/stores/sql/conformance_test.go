package sql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
	"github.com/distmutex/distmutex/internal/testing/storereport"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

func testConformance(t *testing.T, d *database) {
	table := uniqueName()
	listens := d.dialect == sqldb.PostgreSQL && d.server == d.primary
	client := func(t testing.TB, db *sql.DB) backend.Backend {
		o := sqldb.Options{Table: table, Timeout: 10 * time.Second}
		if listens {
			// Connect the listener directly, since the injected network faults are meant only for
			// requests.
			o.Listen = listenTo(d.dsn)
		}
		b := d.newBackend(t, db, o)
		eventually(t, "the database answers", func() bool { return b.Check(context.Background()) == nil })
		return b
	}

	var h conformance.Harness
	if d.server != nil {
		h = faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend {
			return client(t, sqltest.Open(t, d.driver, d.server.DSN(link.Proxy(d.server.Addr))))
		})
		h.Faults.Crash = func(t testing.TB, _ backend.Backend) func() {
			d.primary.Kill()
			return func() {
				d.primary.Restart(t)
				db := d.openPool(t, "")
				eventually(t, "a pooler has reconnected", func() bool { return db.Ping() == nil })
			}
		}
		if err := d.primary.FixedClock(); err != nil {
			t.Logf("MoveClock is not offered: %v", err)
		} else {
			h.Faults.MoveClock = func(t testing.TB, _ backend.Backend, by time.Duration) { d.primary.MoveClock(t, by) }
		}
		h.Faults.NotApplicable = []string{"Minority"}
	} else {
		var ahead atomic.Int64
		clocked := sqliteWithClock(t, &ahead)
		// The other cases keep SQLite's own clock.
		movesClock := func(t testing.TB) bool {
			return strings.Contains(t.Name(), "/clock/") || strings.HasSuffix(t.Name(), "/clock-moves") || strings.Contains(t.Name(), "/longest/")
		}
		h.Faults.MoveClock = func(t testing.TB, _ backend.Backend, by time.Duration) {
			if !movesClock(t) {
				t.Error("the clients of this case have a clock that can't be moved")
			}
			ahead.Add(int64(by))
		}
		var pools sync.Map
		h.New = func(t testing.TB) backend.Backend {
			driver := d.driver
			if movesClock(t) {
				driver = clocked
			}
			db := sqltest.Open(t, driver, d.dsn)
			db.SetMaxOpenConns(1)
			pools.Store(db, nil)
			t.Cleanup(func() { pools.Delete(db) })
			return client(t, db)
		}
		h.Peer = func(t testing.TB, _ backend.Backend) backend.Backend { return h.New(t) }
		// Pause SQLite by occupying each client's only connection. Locking the database file would
		// not block reads.
		h.Faults.Pause = func(t testing.TB, _ backend.Backend) func() {
			var occupied []*sql.Conn
			for db := range pools.Range {
				conn, err := db.(*sql.DB).Conn(context.Background())
				must(t, err)
				occupied = append(occupied, conn)
			}
			return func() {
				for _, conn := range occupied {
					conn.Close()
				}
			}
		}
		h.Faults.NotApplicable = []string{"Minority", "LoseReply", "Hold", "Delay", "CutOff", "Crash"}
	}
	h.Faults.Forget = func(t testing.TB, _ backend.Backend) {
		db := d.openPool(t, "")
		eventually(t, "the table is dropped", func() bool { _, err := db.Exec("DROP TABLE " + table); return err == nil })
	}
	h.Faults.Deny = func(t testing.TB, _ backend.Backend) func() {
		db := d.openPool(t, "")
		rename := func(columns string) {
			eventually(t, "the column is renamed", func() bool {
				_, err := db.Exec("ALTER TABLE " + table + " RENAME COLUMN " + columns)
				return err == nil
			})
		}
		rename("version TO renamed")
		return func() { rename("renamed TO version") }
	}
	h.Server, h.Wakes = d.version, listens
	// Store no report for lib/pq, whose driver name is "postgres". The stored reports come from the
	// runs with pgx.
	if d.driver != "postgres" {
		product, _, _ := strings.Cut(d.version, " ")
		h.Dir = storereport.Dir(t, strings.ToLower(product))
	}
	conformance.Run(t, h)
}

// sqliteWithClock registers a driver for SQLite whose clock is ahead by the given nanoseconds, and
// returns its name. SQLite runs in this process and reads the machine's clock, so the driver
// replaces julianday, through which the backend asks for the time.
func sqliteWithClock(t testing.TB, ahead *atomic.Int64) (name string) {
	const julianDayOf1970, millisPerDay = 2440587.5, 86400000
	d := new(sqlite.Driver)
	must(t, d.RegisterDeterministicScalarFunction("julianday", 1, func(*sqlite.FunctionContext, []driver.Value) (driver.Value, error) {
		now := time.Now().Add(time.Duration(ahead.Load()))
		return julianDayOf1970 + float64(now.UnixMilli())/millisPerDay, nil
	}))
	name = "sqlite with a clock " + uniqueName()
	sql.Register(name, d)
	return name
}
