package sql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// These types wrap a SQL driver's connections, hiding their concrete type as a tracing library
// does.
type (
	tracedConnector struct{ driver.Connector }
	tracedConn      struct {
		hiddenConn
		driver.ExecerContext
		driver.QueryerContext
		driver.NamedValueChecker
	}
	hiddenConn interface{ driver.Conn }
)

func (c tracedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return tracedConn{conn, conn.(driver.ExecerContext), conn.(driver.QueryerContext), conn.(driver.NamedValueChecker)}, nil
}

// The pooler keeps no prepared statements, and sends each round trip of a statement to a different
// server connection. Locking must still work in every query mode of pgx.
func testModesOfPgx(t *testing.T, d *database) {
	admin := d.primary.Open(t)
	mustExec(t, admin, "ALTER DATABASE postgres SET bytea_output = escape")
	defer mustExec(t, admin, "ALTER DATABASE postgres RESET bytea_output")
	pooler := sqltest.PgBouncer(t, d.primary, "server_round_robin = 1", "max_prepared_statements = 0")
	app := pooler.Open(t)
	var busy [3]*sql.Tx // each open transaction makes the pooler open a server connection
	for i := range busy {
		var err error
		busy[i], err = app.Begin()
		must(t, err)
	}
	for _, tx := range busy {
		must(t, tx.Rollback())
	}
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		config, err := pgx.ParseConfig(pooler.DSN(pooler.Addr) + "&default_query_exec_mode=" + mode)
		must(t, err)
		plain := stdlib.GetConnector(*config)
		for name, connector := range map[string]driver.Connector{mode: plain, mode + " traced": tracedConnector{plain}} {
			t.Run(name, func(t *testing.T) {
				const key = "\xff\\é"
				db := sql.OpenDB(connector)
				defer db.Close()
				b := d.newBackend(t, db, sqldb.Options{Table: uniqueName()})
				held := mustAcquire(t, b, key, "a")
				if all, err := b.List(t.Context(), ""); err != nil || len(all) != 1 || all[0].Key != key {
					t.Errorf("List: %+v, %v", all, err)
				}
				must(t, b.Release(t.Context(), held))
			})
		}
	}
}

// Another client has left its role on the pooler's connection, so $user in the default search_path
// now names that role's schema. The backend must refuse to create its table in that schema.
func testFirstUseAfterALeakedRole(t *testing.T, d *database) {
	pooler := sqltest.PgBouncer(t, d.primary, "default_pool_size = 1")
	stranger := pooler.Open(t)
	mustExec(t, stranger, "CREATE ROLE visitor")
	mustExec(t, stranger, "CREATE SCHEMA AUTHORIZATION visitor")
	table := uniqueName()
	try := func(db *sql.DB) error {
		_, err := d.newBackend(t, db, sqldb.Options{Table: table}).Acquire(t.Context(), newLease("k", uniqueName()))
		return err
	}
	mustExec(t, stranger, "SET ROLE visitor")
	wantError(t, try(pooler.Open(t)), sqldb.ErrSearchPath)
	mustExec(t, stranger, "RESET ROLE")
	must(t, try(pooler.Open(t)))
	wantError(t, try(d.primary.Open(t)), backend.ErrHeld)
}

// The login user has a default role, which every connection assumes from the start. So $user in the
// default search_path stands for that role, not for the login user.
func testLoginWithADefaultRole(t *testing.T, d *database) {
	server := sqltest.PostgreSQL(t)
	admin := server.Open(t)
	mustExec(t, admin, "CREATE ROLE team")
	mustExec(t, admin, "CREATE SCHEMA AUTHORIZATION team")
	mustExec(t, admin, "GRANT ALL ON SCHEMA public TO team")
	mustExec(t, admin, "ALTER ROLE postgres SET role team")
	pooler := sqltest.PgBouncer(t, server, "default_pool_size = 1")
	try := func(table string) error {
		_, err := d.newBackend(t, pooler.Open(t), sqldb.Options{Table: table}).Acquire(t.Context(), newLease("k", uniqueName()))
		return err
	}
	table := uniqueName()
	must(t, try(table))
	mustExec(t, pooler.Open(t), "SET search_path = public")
	wantError(t, try(table), sqldb.ErrSearchPath)

	mustExec(t, admin, "SET ROLE NONE; REVOKE SELECT ON pg_db_role_setting FROM PUBLIC")
	must(t, try(uniqueName()))
}

// The table is in the schema of $user. After the role or the search_path changes, the backend must
// return ErrSearchPath instead of creating a second table in the schema public.
func testTableOfAnotherRole(t *testing.T, d *database) {
	server := sqltest.PostgreSQL(t)
	admin := server.Open(t)
	mustExec(t, admin, "GRANT ALL ON SCHEMA public TO PUBLIC")
	const defaultRole = "ALTER ROLE app SET role team;"
	for name, test := range map[string]struct{ owner, setUp, query, change string }{
		"default role is new":     {owner: "app", change: defaultRole + "SET ROLE team"},
		"default role is revoked": {owner: "app", setUp: defaultRole + "REVOKE team FROM app", change: "SET search_path = public"},
		"default role is left":    {owner: "team", setUp: defaultRole, change: "SET ROLE NONE"},
		"role in the URL":         {owner: "team", query: "&role=team", change: "SET search_path = public"},
	} {
		t.Run(name, func(t *testing.T) {
			mustExec(t, admin, "CREATE ROLE team; CREATE USER app NOINHERIT IN ROLE team; CREATE SCHEMA AUTHORIZATION "+test.owner+";"+test.setUp)
			defer mustExec(t, admin, "DROP OWNED BY app, team; DROP ROLE app, team")
			db := sqltest.Open(t, "pgx", "postgres://app@"+server.Addr+"/postgres?sslmode=disable"+test.query)
			db.SetMaxOpenConns(1)
			table := uniqueName()
			try := func(owner string) error {
				_, err := d.newBackend(t, db, sqldb.Options{Table: table}).Acquire(t.Context(), newLease("k", owner))
				return err
			}
			must(t, try("first"))
			mustExec(t, db, test.change)
			wantError(t, try("second"), sqldb.ErrSearchPath)
		})
	}
}

// Another client has left its search_path on the pooler's connection. The backend must refuse to
// create its table in that client's schema.
func testFirstUseAfterALeakedSearchPath(t *testing.T, d *database) {
	pooler := sqltest.PgBouncer(t, d.primary, "default_pool_size = 1", "ignore_startup_parameters = extra_float_digits")
	stranger := pooler.Open(t)
	mustExec(t, stranger, "CREATE SCHEMA tenant")
	for _, driver := range []string{"pgx", "postgres"} {
		table := uniqueName()
		try := func(db *sql.DB) error {
			_, err := d.newBackend(t, db, sqldb.Options{Table: table}).Acquire(t.Context(), newLease("k", uniqueName()))
			return err
		}
		dsn := func(s *sqltest.Server) string { return "postgres://postgres@" + s.Addr + "/postgres?sslmode=disable" }
		mustExec(t, stranger, "SET search_path = tenant, public")
		wantError(t, try(sqltest.Open(t, driver, dsn(pooler))), sqldb.ErrSearchPath)
		mustExec(t, stranger, "SET search_path = public")
		must(t, try(sqltest.Open(t, driver, dsn(pooler))))
		wantError(t, try(sqltest.Open(t, driver, dsn(d.primary))), backend.ErrHeld)

		// Without a pooler, only the program itself can have set search_path, so the backend uses
		// that path.
		table = uniqueName()
		tenant := sqltest.Open(t, driver, dsn(d.primary))
		tenant.SetMaxOpenConns(1)
		mustExec(t, tenant, "SET search_path = tenant")
		must(t, try(tenant))
		countRows(t, stranger, "tenant."+table)
	}
}
