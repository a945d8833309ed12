// Package stores_test runs the code of the pages about SQL in doc/stores.
package stores_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

func withPostgreSQL(ctx context.Context, url string, use func(backend.Backend) error) error {
	db, err := sql.Open("pgx", url) // import _ "github.com/jackc/pgx/v5/stdlib"
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(4)
	db.SetMaxIdleConns(4)
	b, err := sqldb.New(db, sqldb.PostgreSQL, nil)
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	return use(b)
}

func withMySQL(ctx context.Context, dsn string, use func(backend.Backend) error) error {
	db, err := sql.Open("mysql", dsn) // user:password@tcp(host:3306)/app?interpolateParams=true
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(4)
	db.SetMaxIdleConns(4)
	b, err := sqldb.New(db, sqldb.MySQL, nil)
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	return use(b)
}

func fromPool(pool *pgxpool.Pool) (*cas.Backend, error) {
	b, err := sqldb.New(stdlib.OpenDBFromPool(pool), sqldb.PostgreSQL, nil)
	return b, err
}

func newListeningBackend(db *sql.DB, directURL string) (*cas.Backend, error) {
	listen := func(ctx context.Context, channel string, notify func(payload string)) error {
		conn, err := pgx.Connect(ctx, directURL)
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
	b, err := sqldb.New(db, sqldb.PostgreSQL, &sqldb.Options{Listen: listen})
	return b, err
}

// fenced runs write in a transaction, unless a later holder of the lock has already written.
func fenced(ctx context.Context, db *sql.DB, lock string, write func(*sql.Tx) error) error {
	token, ok := fencing.FromContext(ctx)
	if !ok {
		return errors.New("no fencing token: pass the context that Do gives you")
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	result, err := tx.ExecContext(ctx,
		"UPDATE fences SET token = $1, writes = writes + 1 WHERE name = $2 AND token <= $3", token, lock, token)
	if err != nil {
		return err
	}
	if n, err := result.RowsAffected(); err != nil || n == 0 {
		return errors.Join(fencing.ErrStale, err)
	}
	if err := write(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sqlBlock returns the first SQL block after a heading of doc/stores/sql.md.
func sqlBlock(t *testing.T, heading string) string {
	text, err := os.ReadFile("../../../../doc/stores/sql.md")
	must(t, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	_, block, ok := strings.Cut(section, "```sql\n")
	if !ok {
		t.Fatalf("the page has no SQL after the heading %q", heading)
	}
	block, _, _ = strings.Cut(block, "\n```")
	return block
}

func TestPagesShowTheSchema(t *testing.T) {
	for heading, d := range map[string]sqldb.Dialect{"PostgreSQL": sqldb.PostgreSQL, "MySQL and MariaDB": sqldb.MySQL, "SQLite": sqldb.SQLite} {
		want, err := sqldb.Schema(d, "")
		if got := strings.Join(strings.Fields(sqlBlock(t, heading)), " "); err != nil || got != want {
			t.Errorf("the section %q shows %s, want %s (%v)", heading, got, want, err)
		}
	}
}

// handOver passes a lock between two sessions: the second session waits for the lock while the
// first holds it.
func handOver(b backend.Backend) error {
	ctx := context.Background()
	first, err1 := mutex.NewSession(b, nil)
	second, err2 := mutex.NewSession(b, nil)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	defer first.Close(ctx)
	defer second.Close(ctx)
	waited := make(chan error, 1)
	err := first.Mutex("report").Do(ctx, func(ctx context.Context) error {
		go func() {
			waited <- second.Mutex("report").Do(context.Background(), func(context.Context) error { return nil })
		}()
		for {
			if wanted, err := mutex.FromContext(ctx).Wanted(ctx); wanted || err != nil {
				return err
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
	if err != nil {
		return err
	}
	return <-waited
}

// wantLateWriteRefused checks that the function fenced refuses two kinds of write: a write without
// a token, and a former holder's write that comes after the next holder has written.
func wantLateWriteRefused(t *testing.T, db *sql.DB, schema string, b backend.Backend) {
	for statement := range strings.SplitSeq(schema+"; CREATE TABLE invoices (token bigint)", ";") {
		_, err := db.Exec(statement)
		must(t, err)
	}
	locks, err := mutex.NewSession(b, nil)
	must(t, err)
	defer locks.Close(t.Context())
	write := func(tx *sql.Tx) error { _, err := tx.Exec("INSERT INTO invoices VALUES (1)"); return err }
	if err := fenced(t.Context(), db, "billing", write); err == nil {
		t.Error("a write without a token has passed")
	}
	var holders []context.Context
	for range 2 {
		must(t, locks.Mutex("billing").Do(t.Context(), func(ctx context.Context) error {
			// Keep the context, as a paused holder would.
			holders = append(holders, context.WithoutCancel(ctx))
			return errors.Join(fenced(ctx, db, "billing", write), fenced(ctx, db, "billing", write))
		}))
	}
	late := fenced(holders[0], db, "billing", write)
	var n int
	must(t, db.QueryRow("SELECT count(*) FROM invoices").Scan(&n))
	if !errors.Is(late, fencing.ErrStale) || n != 4 {
		t.Errorf("the late write returned %v, and there are %d rows; want ErrStale and 4", late, n)
	}
}

func TestPostgreSQL(t *testing.T) {
	pg := sqltest.PostgreSQL(t)
	url := pg.DSN(pg.Addr)
	must(t, withPostgreSQL(t.Context(), url, func(b backend.Backend) error {
		wantLateWriteRefused(t, pg.Open(t), sqlBlock(t, "A fenced transaction"), b)
		return handOver(b)
	}))

	pool, err := pgxpool.New(t.Context(), url)
	must(t, err)
	defer pool.Close()
	b, err := fromPool(pool)
	must(t, err)
	must(t, errors.Join(handOver(b), b.Close(t.Context())))

	b, err = newListeningBackend(pg.Open(t), url)
	must(t, err)
	must(t, errors.Join(handOver(b), b.Close(t.Context())))
}

func TestMySQL(t *testing.T) {
	if testing.Short() {
		t.Skip("not checked with -short: the server takes seconds to start")
	}
	my := sqltest.MySQL(t)
	must(t, withMySQL(t.Context(), my.DSN(my.Addr), handOver))
}

func TestSQLite(t *testing.T) {
	schema := sqlBlock(t, "A fenced transaction")
	t.Chdir(t.TempDir())
	b, err := sqldb.New(sqltest.Open(t, "sqlite", "file:locks.db"), sqldb.SQLite, nil)
	must(t, err)
	wantLateWriteRefused(t, sqltest.Open(t, "sqlite", "file:app.db"), schema, b)
	must(t, errors.Join(handOver(b), b.Close(t.Context())))
}
