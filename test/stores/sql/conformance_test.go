package sql_test

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"testing"
	"time"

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
		h.Faults.NotApplicable = []string{"Minority"}
	} else {
		var pools sync.Map
		h.New = func(t testing.TB) backend.Backend {
			db := d.openPool(t, "")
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
