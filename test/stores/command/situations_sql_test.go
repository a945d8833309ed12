//go:build unix

package command

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

var onPostgreSQL, onMySQL = []string{"PostgreSQL"}, []string{"MySQL"}

var sqlTests = []storeTest{
	{secondTable, onPostgreSQL, "search_path", testLeakedSearchPath},
	{secondTable, onPostgreSQL, "tenants", testTenantSchemasAndMovedTable},
	{splitStatements, onPostgreSQL, "pq", testPqThroughPooler},
	{behindProxy, onPostgreSQL, "PgBouncer", testPgxThroughPooler},
	{notificationsForbidden, onPostgreSQL, "pg_notify", testNotifyForbidden},
	{silentConnections, onPostgreSQL, "pq", testSilentPq},
	{failover, onPostgreSQL, "target_session_attrs", testNoServerTakesWrites},
	{formerPrimary, onPostgreSQL, "read-only", testPostgreSQLFormerPrimary},
	{formerPrimary, onMySQL, "switchover", testMySQLSwitchover},
	{credentialsChange, []string{"PostgreSQL", "MySQL"}, "tokens", testSQLAuthTokenOutage},
	{inspectionOnly, []string{"PostgreSQL", "MySQL"}, "library", testInspectionCreatesNoTable},
}

const poolSize = 4

// passwordOf returns the password that c logs in with.
func passwordOf(c clientConfig) string {
	if c.wrongPassword {
		return testSecret
	}
	return testPassword
}

func openSQL(t *testing.T, db *sql.DB, d sqldb.Dialect, c clientConfig) backend.Backend {
	t.Helper()
	return openTable(t, db, d, sqldb.Options{Timeout: c.timeout})
}

// openTable returns a backend on db. When the test ends, it closes both the backend and db.
func openTable(t *testing.T, db *sql.DB, d sqldb.Dialect, o sqldb.Options) *cas.Backend {
	t.Helper()
	t.Cleanup(func() { db.Close() })
	o.Timeout = cmp.Or(o.Timeout, waitLimit)
	b, err := sqldb.New(db, d, &o)
	must(t, err)
	closeAtEnd(t, b)
	return b
}

func deployPostgreSQL(t *testing.T) *deployment {
	// Use the certificates' folder, which the server's user can read.
	rules := filepath.Join(filepath.Dir(newCertificates(t).ca), "pg_hba.conf")
	must(t, os.WriteFile(rules, []byte("host all postgres all trust\nhost all all all scram-sha-256\n"), 0o644))
	must(t, os.Chmod(rules, 0o644))
	pg := sqltest.PostgreSQL(t, "hba_file="+rules)
	mustExec(t, pg.Open(t), "CREATE USER app PASSWORD '"+testPassword+"'", "GRANT CREATE ON SCHEMA public TO app")
	return &deployment{
		url: "postgres://app@" + pg.Addr + "/postgres", env: []string{"PGPASSWORD=" + testPassword}, sql: pg, maxConnections: poolSize,
		open: func(t *testing.T, c clientConfig) backend.Backend {
			config, err := pgx.ParseConfig("postgres://" + url.UserPassword("app", passwordOf(c)).String() + "@" + pg.Addr + "/postgres?sslmode=disable")
			must(t, err)
			config.DialFunc = c.dialer.DialContext
			return openSQL(t, withPoolSize(stdlib.OpenDB(*config), poolSize), sqldb.PostgreSQL, c)
		},
	}
}

func deployMySQL(t *testing.T) *deployment {
	s := sqltest.MySQL(t)
	mustExec(t, s.Open(t), "DELETE FROM mysql.user WHERE user = ''", "FLUSH PRIVILEGES",
		"CREATE USER app IDENTIFIED BY '"+testPassword+"'", "GRANT ALL ON app.* TO app")
	return &deployment{
		url: "mysql://app@" + s.Addr + "/app", env: []string{"MYSQL_PWD=" + testPassword}, sql: s, maxConnections: poolSize,
		open: func(t *testing.T, c clientConfig) backend.Backend {
			config, err := mysql.ParseDSN(s.DSN(s.Addr))
			must(t, err)
			config.User, config.Passwd, config.DialFunc = "app", passwordOf(c), c.dialer.DialContext
			connector, err := mysql.NewConnector(config)
			must(t, err)
			return openSQL(t, withPoolSize(sql.OpenDB(connector), poolSize), sqldb.MySQL, c)
		},
	}
}

func deploySQLite(t *testing.T) *deployment {
	file := filepath.Join(t.TempDir(), "locks.db")
	return &deployment{url: "sqlite:" + file, open: func(t *testing.T, c clientConfig) backend.Backend {
		db := sqltest.Open(t, "sqlite", "file:"+file+"?_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)")
		return openSQL(t, withPoolSize(db, 1), sqldb.SQLite, c)
	}}
}

func sqlLease(key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: longTTL}
}

// wantAcquireResult acquires a key, and checks the error.
func wantAcquireResult(t *testing.T, b backend.Backend, key string, want error) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), sqlLease(key))
	if !errors.Is(err, want) {
		t.Fatalf("Acquire(%q): got %v, want %v", key, err, want)
	}
	return held
}

func queryText(t *testing.T, db *sql.DB, query string) (text string) {
	t.Helper()
	must(t, db.QueryRow(query).Scan(&text))
	return text
}

func wantTableInSchemas(t *testing.T, s *deployment, table, want string) {
	t.Helper()
	got := queryText(t, s.sql.Open(t), "SELECT string_agg(schemaname, ' ' ORDER BY schemaname) FROM pg_tables WHERE tablename = '"+table+"'")
	if got != want {
		t.Errorf("the table is in the schemas %q, want %q", got, want)
	}
}

// fillPool makes db open all of its connections.
func fillPool(t *testing.T, db *sql.DB) *sql.DB {
	for range poolSize {
		conn, err := db.Conn(t.Context())
		must(t, err)
		defer conn.Close()
	}
	return db
}

func testLeakedSearchPath(t *testing.T, s *deployment) {
	pooler := sqltest.PgBouncer(t, s.sql, "default_pool_size = 1")
	process := func(table string) *cas.Backend {
		return openTable(t, pooler.Open(t), sqldb.PostgreSQL, sqldb.Options{Table: table})
	}
	creator, finder := process("leaked"), process("leaked")
	held := wantAcquireResult(t, creator, "k", nil)
	wantAcquireResult(t, finder, "k", backend.ErrHeld)
	mustExec(t, s.sql.Open(t), "CREATE SCHEMA stranger")
	for _, path := range []string{"stranger", "not_created_yet"} {
		mustExec(t, pooler.Open(t), "SET search_path = "+path)
		must(t, creator.Renew(t.Context(), held))
		wantAcquireResult(t, finder, "k", backend.ErrHeld)
		wantAcquireResult(t, process("public.leaked"), "k", backend.ErrHeld)
		wantAcquireResult(t, process("leaked"), "k", sqldb.ErrSearchPath)
		if _, err := process("leaked").Inspect(t.Context(), "k"); !errors.Is(err, sqldb.ErrSearchPath) {
			t.Errorf("Inspect: got %v, want ErrSearchPath", err)
		}
	}

	// Empty search_path, as restoring a dump does. Locks must keep working as long as only one
	// schema has a table of this name.
	for _, empty := range []string{"SET search_path = ''", "SELECT pg_catalog.set_config('search_path', '', false)"} {
		mustExec(t, pooler.Open(t), empty)
		must(t, creator.Renew(t.Context(), held))
		wantAcquireResult(t, finder, "k", backend.ErrHeld)
		wantAcquireResult(t, process("leaked"), "k", backend.ErrHeld)
	}
	mustExec(t, s.sql.Open(t), "CREATE TABLE stranger.leaked (LIKE public.leaked)")
	wantAcquireResult(t, process("leaked"), "k", sqldb.ErrSearchPath)
	wantAcquireResult(t, process("public.leaked"), "k", backend.ErrHeld)

	// If the table is outside the default search_path, Inspect must fail instead of reporting a
	// free key.
	wantAcquireResult(t, process("stranger.hidden"), "k", nil)
	if seen, err := process("hidden").Inspect(t.Context(), "k"); !errors.Is(err, sqldb.ErrSearchPath) {
		t.Errorf("Inspect: got Held %v and the error %v, want ErrSearchPath", seen.Held, err)
	}

	mustExec(t, s.sql.Open(t), "DROP TABLE public.leaked, stranger.leaked")
	wantAcquireResult(t, finder, "k", nil)
	wantTableInSchemas(t, s, "leaked", "public")
}

// A search_path from the URL counts as the connection's default, so each tenant gets its own table.
func testTenantSchemasAndMovedTable(t *testing.T, s *deployment) {
	const odd = `"A ""?$1'{table}"`
	process := func(path string) *cas.Backend {
		config, err := pgx.ParseConfig(s.sql.DSN(s.sql.Addr))
		must(t, err)
		config.RuntimeParams["search_path"] = path
		return openTable(t, stdlib.OpenDB(*config), sqldb.PostgreSQL, sqldb.Options{Table: "tenants"})
	}
	mustExec(t, s.sql.Open(t), "CREATE SCHEMA "+odd, "CREATE SCHEMA moved")
	b := process("moved, public")
	held := wantAcquireResult(t, process("public"), "k", nil)
	wantAcquireResult(t, process(odd), "k", nil)
	wantAcquireResult(t, b, "k", backend.ErrHeld)
	mustExec(t, s.sql.Open(t), "ALTER TABLE tenants SET SCHEMA moved")
	must(t, b.Renew(t.Context(), held))
	if err := process("missing").Check(t.Context()); !errors.Is(err, sqldb.ErrNoTable) || !strings.Contains(err.Error(), "schema.name") {
		t.Errorf("with a path of no schema: got %v", err)
	}
	wantTableInSchemas(t, s, "tenants", `A "?$1'{table} moved`)
}

// These types wrap a SQL driver and its connections, hiding their concrete types as a tracing
// library does.
type (
	tracedConnector struct{ driver.Connector }
	tracedDriver    struct{ driver.Driver }
	tracedConn      struct {
		driver.Conn
		driver.ExecerContext
		driver.QueryerContext
	}
)

func (c tracedConnector) Driver() driver.Driver { return tracedDriver{c.Connector.Driver()} }

func (c tracedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return tracedConn{conn, conn.(driver.ExecerContext), conn.(driver.QueryerContext)}, nil
}

func pqConnector(t *testing.T, dsn string) *pq.Connector {
	connector, err := pq.NewConnector(dsn)
	must(t, err)
	return connector
}

// The pooler uses its server connections round-robin, so the two round trips of a lib/pq statement
// go to different connections. Locking must still work.
func testPqThroughPooler(t *testing.T, s *deployment) {
	pooler := sqltest.PgBouncer(t, s.sql, "server_round_robin = 1", "ignore_startup_parameters = extra_float_digits")
	direct, dsn := s.sql.DSN(s.sql.Addr), s.sql.DSN(pooler.Addr)
	contendThroughPooler(t, pooler, "split", sql.OpenDB(pqConnector(t, dsn)), sql.OpenDB(tracedConnector{pqConnector(t, dsn)}),
		sql.OpenDB(pqConnector(t, direct+"&standard_conforming_strings=off")), pooler.Open(t))
}

func testPgxThroughPooler(t *testing.T, s *deployment) {
	pooler := sqltest.PgBouncer(t, s.sql, "server_round_robin = 1", "max_prepared_statements = 100")
	var pools []*sql.DB
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		pools = append(pools, sqltest.Open(t, "pgx", s.sql.DSN(pooler.Addr)+"&default_query_exec_mode="+mode))
	}
	contendThroughPooler(t, pooler, "pooled", pools...)
}

// contendThroughPooler opens a session on each pool. The sessions take turns at one lock, and write
// through the pooler while they hold it. The key and the label look like SQL.
func contendThroughPooler(t *testing.T, pooler *sqltest.Server, table string, pools ...*sql.DB) {
	const label, turns = `é\'); DROP TABLE x; -- $1 ? {table}`, 5
	const key = "\xff" + label
	app := fillPool(t, pooler.Open(t))
	mustExec(t, app, "CREATE TABLE "+table+"_events (a text, b text, c text, d text)")
	// Run concurrent queries, so that the pooler opens several connections to the server.
	mustRunConcurrently(t, poolSize, func(int) error {
		_, err := app.Exec("SELECT pg_sleep(0.1)")
		return err
	})
	var backends []*cas.Backend
	var sessions []*mutex.Session
	for i, db := range pools {
		backends = append(backends, openTable(t, db, sqldb.PostgreSQL, sqldb.Options{Table: table}))
		sessions = append(sessions, openSession(t, backends[i], mutex.Options{}))
	}
	var inside atomic.Int32
	mustRunConcurrently(t, len(pools)*turns, func(i int) error {
		return sessions[i%len(pools)].Mutex(key).Do(t.Context(), func(context.Context) error {
			defer inside.Add(-1)
			if inside.Add(1) > 1 {
				return errors.New("two processes hold the lock")
			}
			_, err := app.Exec("INSERT INTO "+table+"_events VALUES ($1, $2, $3, $4)", "app", "b", "c", "d")
			return err
		})
	})
	if got := queryText(t, app, "SELECT string_agg(a, '') FROM "+table+"_events"); got != strings.Repeat("app", len(pools)*turns) {
		t.Errorf("the application's table has %q", got)
	}
	for i, b := range backends {
		held := wantAcquireResult(t, b, key+"/", nil)
		must(t, b.Describe(t.Context(), held, backend.Holder{Label: label}))
		all, err := backends[(i+1)%len(backends)].List(t.Context(), key+"/")
		if err != nil || len(all) != 1 || all[0].Key != held.Key || all[0].Holder.Label != label {
			t.Errorf("process %d wrote the label, and the next one lists %+v, %v", i, all, err)
		}
		must(t, b.Release(t.Context(), held))
	}
}

func testNotifyForbidden(t *testing.T, s *deployment) {
	mustExec(t, s.sql.Open(t), "CREATE DATABASE mute OWNER app")
	admin := strings.Replace(s.sql.DSN(s.sql.Addr), "/postgres?", "/mute?", 1)
	mustExec(t, sqltest.Open(t, "pgx", admin), "REVOKE EXECUTE ON FUNCTION pg_notify FROM PUBLIC")
	var reports atomic.Int32
	db := sqltest.Open(t, "pgx", strings.Replace(admin, "postgres@", url.UserPassword("app", testPassword).String()+"@", 1))
	b := openTable(t, db, sqldb.PostgreSQL, sqldb.Options{Report: func(error) { reports.Add(1) }})
	held, waited := wantAcquireResult(t, b, "k", nil), make(chan error, 1)
	go func() {
		_, err := b.Wait(t.Context(), sqlLease("k"))
		waited <- err
	}()
	waitFor(t, "a waiter", func() bool {
		seen, err := b.Inspect(t.Context(), "k")
		return err == nil && seen.Waiting > 0
	})
	must(t, b.Release(t.Context(), held))
	if must(t, <-waited); reports.Load() == 0 {
		t.Error("the failure of pg_notify was not reported")
	}
}

// pqDialer adapts a faultDialer to lib/pq.
type pqDialer struct {
	pq.Dialer // never called, since lib/pq prefers DialContext
	*faultDialer
}

// lib/pq never times out on a dead connection, which would occupy the pool's only slot for ever.
// The backend must free that slot, so that the next Renew succeeds.
func testSilentPq(t *testing.T, s *deployment) {
	t.Run("plain", func(t *testing.T) {
		checkPqDropsADeadConnection(t, s, func(c driver.Connector) driver.Connector { return c })
	})
	t.Run("traced", func(t *testing.T) {
		checkPqDropsADeadConnection(t, s, func(c driver.Connector) driver.Connector { return tracedConnector{c} })
	})
}

func checkPqDropsADeadConnection(t *testing.T, s *deployment, wrap func(driver.Connector) driver.Connector) {
	w, connector := new(faultDialer), pqConnector(t, s.sql.DSN(s.sql.Addr))
	connector.Dialer(pqDialer{faultDialer: w})
	b := openTable(t, withPoolSize(sql.OpenDB(wrap(connector)), 1), sqldb.PostgreSQL, sqldb.Options{Table: "silent_pq"})
	held := wantAcquireResult(t, b, t.Name(), nil)
	w.silence()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- b.Renew(ctx, held) }()
	waitFor(t, "a statement on the silent connection", func() bool { return w.droppedWrites.Load() > 0 })
	cancel()
	<-ended
	must(t, b.Renew(t.Context(), held))
}

// readOnlyRole creates a user whose database sessions are read-only. Sessions opened after a call
// of promote can write. Older sessions stay read-only, like connections to a former primary.
func readOnlyRole(t *testing.T, s *deployment, name string) (dsn string, promote func()) {
	admin := s.sql.Open(t)
	mustExec(t, admin, "CREATE USER "+name+" SUPERUSER PASSWORD '"+testPassword+"'", "ALTER ROLE "+name+" SET default_transaction_read_only = on")
	dsn = strings.Replace(s.sql.DSN(s.sql.Addr), "postgres@", url.UserPassword(name, testPassword).String()+"@", 1)
	return dsn, func() { mustExec(t, admin, "ALTER ROLE "+name+" RESET ALL") }
}

func testNoServerTakesWrites(t *testing.T, s *deployment) {
	dsn, promote := readOnlyRole(t, s, "picky")
	b := openTable(t, sqltest.Open(t, "pgx", dsn+"&target_session_attrs=read-write"), sqldb.PostgreSQL, sqldb.Options{Table: "picky"})
	wantAcquireResult(t, b, "k", backend.ErrUnavailable)
	promote()
	wantAcquireResult(t, b, "k", nil)
}

func testPostgreSQLFormerPrimary(t *testing.T, s *deployment) {
	dsn, promote := readOnlyRole(t, s, "demoted")
	native, err := pgxpool.New(t.Context(), dsn)
	must(t, err)
	t.Cleanup(native.Close)
	must(t, native.Ping(t.Context()))
	pools := []*sql.DB{
		fillPool(t, withPoolSize(sqltest.Open(t, "pgx", dsn), poolSize)), fillPool(t, withPoolSize(sql.OpenDB(pqConnector(t, dsn)), poolSize)),
		stdlib.OpenDBFromPool(native),
	}
	promote()
	for i, db := range pools {
		b := openTable(t, db, sqldb.PostgreSQL, sqldb.Options{Table: fmt.Sprint("demoted_", i)})
		wantAcquireResult(t, b, "k", backend.ErrUnavailable)
		wantAcquireResult(t, b, "k", nil)
	}
}

// Holders must keep their locks when a replica is promoted. The test uses statement-based
// replication, which would expose a write whose effect depends on read_only.
func testMySQLSwitchover(t *testing.T, _ *deployment) {
	first := sqltest.MySQL(t, "--log-bin=binlog", "--server-id=1", "--binlog-format=STATEMENT")
	if !strings.HasPrefix(first.Version, "MariaDB") {
		t.Skip("not checked: the test sets up replication as MariaDB does")
	}
	// Let the replica ignore error 1007 (database exists), since both servers have created the
	// database.
	second := sqltest.MySQL(t, "--server-id=2", "--read-only", "--slave-skip-errors=1007")
	primary, replica := first.Open(t), second.Open(t)
	_, port, _ := net.SplitHostPort(first.Addr)
	mustExec(t, replica, "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT="+port+", MASTER_USER='root', MASTER_SSL=0", "START SLAVE")
	mustExec(t, primary, "CREATE USER app@localhost, app@'127.0.0.1'", "GRANT ALL ON app.* TO app@localhost, app@'127.0.0.1'")

	// name is the server to which the database's host name resolves, as in DNS.
	var name atomic.Pointer[sqltest.Server]
	name.Store(first)
	process := func(user string) *cas.Backend {
		config, err := mysql.ParseDSN(first.DSN(first.Addr))
		must(t, err)
		config.User, config.DialFunc = user, func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, name.Load().Addr)
		}
		connector, err := mysql.NewConnector(config)
		must(t, err)
		return openTable(t, fillPool(t, withPoolSize(sql.OpenDB(connector), poolSize)), sqldb.MySQL, sqldb.Options{})
	}
	root, app, stays := process("root"), process("app"), process("root")
	byRoot, byApp, stuck := wantAcquireResult(t, root, "root", nil), wantAcquireResult(t, app, "app", nil), wantAcquireResult(t, stays, "stuck", nil)

	mustExec(t, primary, "SET GLOBAL read_only = 1")
	position := queryText(t, primary, "SELECT @@gtid_binlog_pos")
	if err := stays.Renew(t.Context(), stuck); !errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("root's renewal on a read-only server: got %v, want ErrUnavailable", err)
	}
	if seen, err := stays.Inspect(t.Context(), "stuck"); err != nil || !seen.Held {
		t.Errorf("Inspect on a read-only server: %+v, %v", seen, err)
	}
	if queryText(t, replica, "SELECT MASTER_GTID_WAIT('"+position+"', 60)") != "0" {
		t.Fatal("the replica does not catch up")
	}
	mustExec(t, replica, "STOP SLAVE", "SET GLOBAL read_only = 0")
	name.Store(second)

	must(t, root.Renew(t.Context(), byRoot))
	must(t, app.Renew(t.Context(), byApp))
	must(t, root.Release(t.Context(), byRoot))
	wantAcquireResult(t, process("app"), "root", nil)
	if now := queryText(t, primary, "SELECT @@gtid_binlog_pos"); now != position {
		t.Errorf("the former primary has gone on from %s to %s", position, now)
	}
}

// Each connection gets its password from a hook, as with a cloud provider's auth tokens. Lead must
// wait while the hook fails or returns expired tokens.
func testSQLAuthTokenOutage(t *testing.T, s *deployment) {
	var fetches atomic.Int32
	var outage atomic.Bool
	fetch := func() (string, error) {
		switch {
		case !outage.Load():
			return testPassword, nil
		case fetches.Add(1)%2 == 0:
			return "expired", nil
		}
		return "", errors.New("the source of tokens answered 503")
	}
	var db *sql.DB
	if sqlDialect(s) == sqldb.PostgreSQL {
		config, err := pgx.ParseConfig(s.sql.DSN(s.sql.Addr))
		must(t, err)
		db = stdlib.OpenDB(*config, stdlib.OptionBeforeConnect(func(_ context.Context, c *pgx.ConnConfig) (err error) {
			c.User = "app"
			c.Password, err = fetch()
			return err
		}))
	} else {
		config, err := mysql.ParseDSN(s.sql.DSN(s.sql.Addr))
		must(t, err)
		must(t, config.Apply(mysql.BeforeConnect(func(_ context.Context, c *mysql.Config) (err error) {
			c.User = "app"
			c.Passwd, err = fetch()
			return err
		})))
		connector, err := mysql.NewConnector(config)
		must(t, err)
		db = sql.OpenDB(connector)
	}
	b := openTable(t, db, sqlDialect(s), sqldb.Options{})
	must(t, b.Check(t.Context()))
	db.SetMaxIdleConns(0)
	outage.Store(true)
	locks, ended := openSession(t, b, mutex.Options{}), make(chan error, 1)
	go func() { ended <- locks.Mutex("tokens").Lead(t.Context(), func(context.Context) error { return nil }) }()
	waitFor(t, "failed logins", func() bool { return fetches.Load() > 2 || len(ended) > 0 })
	outage.Store(false)
	must(t, <-ended)
}

func sqlDialect(s *deployment) sqldb.Dialect {
	if s.sql.Driver == "mysql" {
		return sqldb.MySQL
	}
	return sqldb.PostgreSQL
}

func testInspectionCreatesNoTable(t *testing.T, s *deployment) {
	b := openTable(t, s.sql.Open(t), sqlDialect(s), sqldb.Options{Table: "only_inspected"})
	if seen, err := b.Inspect(t.Context(), "k"); err != nil || seen.Held {
		t.Errorf("Inspect: %+v, %v", seen, err)
	}
	if all, err := b.List(t.Context(), ""); err != nil || len(all) > 0 {
		t.Errorf("List: %+v, %v", all, err)
	}
	if queryText(t, s.sql.Open(t), "SELECT count(*) FROM information_schema.tables WHERE table_name = 'only_inspected'") != "0" {
		t.Error("the table was created")
	}
}
