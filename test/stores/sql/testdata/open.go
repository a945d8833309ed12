package hosts

import (
	"context"
	"database/sql"
	"strings"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
)

// This file replaces examples/internal/hosts/open.go, since the root module has no SQL drivers.

const Servers = "a driver's name and a DSN, separated by a space"

func Open(_ context.Context, servers string, _ bool) (backend.Backend, func(context.Context) error, error) {
	driver, dsn, _ := strings.Cut(servers, " ")
	db, err := sql.Open(driver, dsn)
	if err != nil {
		return nil, nil, err
	}
	b, err := sqldb.New(db, map[string]sqldb.Dialect{"pgx": sqldb.PostgreSQL, "mysql": sqldb.MySQL, "sqlite": sqldb.SQLite}[driver], nil)
	if err != nil {
		return nil, nil, err
	}
	return b, b.Close, nil
}
