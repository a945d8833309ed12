package sql_test

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

func TestMistypedDSNDoesNotShowItsPassword(t *testing.T) {
	addr := sqltest.PostgreSQL(t).Addr
	host, port, _ := net.SplitHostPort(addr)
	for name, value := range map[string]string{"PGHOST": host, "PGPORT": port, "PGUSER": "postgres", "PGSSLMODE": "disable"} {
		t.Setenv(name, value) // a driver that misreads a URL connects to the default server
	}
	check := func(dialect sqldb.Dialect, driver, dsn, want string) {
		t.Helper()
		b, err := sqldb.New(sqltest.Open(t, driver, dsn), dialect, nil)
		must(t, err)
		defer b.Close(context.Background())
		if err := b.Check(t.Context()); err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s, %q: got %v, want an error with %q and without the password", driver, dsn, err, want)
		}
	}
	for _, driver := range []string{"pgx", "postgres"} {
		for _, dsn := range []string{
			"postgres://app:secret%zz@" + addr, "postgres://app:secret secret@" + addr, "postgres://app:secret/secret@" + addr,
			" postgres://app:secret@" + addr, `"postgres://app:secret@` + addr + `"`, "postgresql+psycopg://app:secret@" + addr,
			" postgres://app:secret@" + addr + "?sslmode=disable", "postgres:/app:secret=secret@" + addr,
			"password=secret secret", "password=secret secret user=app",
		} {
			check(sqldb.PostgreSQL, driver, dsn, "can't be parsed")
		}
	}
	check(sqldb.PostgreSQL, "pgx", "postgres://"+addr+"?password=secret&secret", "can't be parsed")
	check(sqldb.PostgreSQL, "pgx", "postgres://app:secret@"+addr+"?sslmode=on", "sslmode is invalid")
	check(sqldb.PostgreSQL, "pgx", "postgres://app:secret@secret@"+addr, "lookup xxxxx@") // no valid name, so no query is sent
	check(sqldb.MySQL, "mysql", "app:secret("+addr+")/app", "can't be parsed")
}
