//go:build unix

package stores

import (
	"database/sql"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

var sqlCells = []cell{}

const poolSize = 4

// passwordOf returns the password that c logs in with.
func passwordOf(c client) string {
	if c.wrongPassword {
		return secret
	}
	return password
}

func openSQL(t *testing.T, db *sql.DB, d sqldb.Dialect, c client) backend.Backend {
	t.Helper()
	t.Cleanup(func() { db.Close() })
	b, err := sqldb.New(db, d, &sqldb.Options{Timeout: c.timeout})
	must(t, err)
	closeAtEnd(t, b)
	return b
}

func postgreSQLSite(t *testing.T) *site {
	rules := filepath.Join(filepath.Dir(newCertificates(t).ca), "pg_hba.conf") // the server's user can read that folder
	must(t, os.WriteFile(rules, []byte("host all postgres all trust\nhost all all all scram-sha-256\n"), 0o644))
	must(t, os.Chmod(rules, 0o644))
	pg := sqltest.PostgreSQL(t, "hba_file="+rules)
	execute(t, pg.Open(t), "CREATE USER app PASSWORD '"+password+"'", "GRANT CREATE ON SCHEMA public TO app")
	return &site{
		url: "postgres://app@" + pg.Addr + "/postgres", env: []string{"PGPASSWORD=" + password}, sql: pg, connections: poolSize,
		open: func(t *testing.T, c client) backend.Backend {
			config, err := pgx.ParseConfig("postgres://" + url.UserPassword("app", passwordOf(c)).String() + "@" + pg.Addr + "/postgres?sslmode=disable")
			must(t, err)
			config.DialFunc = c.wire.DialContext
			return openSQL(t, pool(stdlib.OpenDB(*config), poolSize), sqldb.PostgreSQL, c)
		},
	}
}

func mySQLSite(t *testing.T) *site {
	s := sqltest.MySQL(t)
	execute(t, s.Open(t), "DELETE FROM mysql.user WHERE user = ''", "FLUSH PRIVILEGES",
		"CREATE USER app IDENTIFIED BY '"+password+"'", "GRANT ALL ON app.* TO app")
	return &site{
		url: "mysql://app@" + s.Addr + "/app", env: []string{"MYSQL_PWD=" + password}, sql: s, connections: poolSize,
		open: func(t *testing.T, c client) backend.Backend {
			config, err := mysql.ParseDSN(s.DSN(s.Addr))
			must(t, err)
			config.User, config.Passwd, config.DialFunc = "app", passwordOf(c), c.wire.DialContext
			connector, err := mysql.NewConnector(config)
			must(t, err)
			return openSQL(t, pool(sql.OpenDB(connector), poolSize), sqldb.MySQL, c)
		},
	}
}

func sqliteSite(t *testing.T) *site {
	file := filepath.Join(t.TempDir(), "locks.db")
	return &site{url: "sqlite:" + file, open: func(t *testing.T, c client) backend.Backend {
		db := sqltest.Open(t, "sqlite", "file:"+file+"?_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)")
		return openSQL(t, pool(db, 1), sqldb.SQLite, c)
	}}
}
