package table_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
	"github.com/distmutex/distmutex/test/internal/sqltest"
	"github.com/distmutex/distmutex/test/repo/manual/table"
)

func TestConformance(t *testing.T) {
	if testing.Short() {
		t.Skip("not checked with -short: the faults take real time")
	}
	server := sqltest.PostgreSQL(t)
	if _, err := server.Open(t).Exec(table.Schema); err != nil {
		t.Fatal(err)
	}

	h := faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend {
		pool, err := pgxpool.New(context.Background(), server.DSN(link.Proxy(server.Addr))+"&pool_max_conns=20")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(pool.Close)
		b, err := cas.New(table.Store{Pool: pool}, nil)
		if err == nil {
			err = b.Check(context.Background())
		}
		if err != nil {
			t.Fatal(err)
		}
		return b
	})
	h.Server = server.Version
	conformance.Run(t, h)
}
