package contest

import (
	"context"
	"database/sql"
	"hash/crc32"

	"github.com/jackc/pgx/v5"

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

func (h *fakeTB) startPostgres() *serverSet {
	pg := sqltest.PostgreSQL(h, "fsync=on", "synchronous_commit=on", "max_connections=500")
	if _, err := pg.Open(h).Exec("CREATE TABLE writes ()"); err != nil {
		h.Fatal(err)
	}
	return &serverSet{addrs: []string{pg.Addr}, version: pg.Version}
}

func postgresURL(addr string) string {
	return "postgres://postgres@" + addr + "/postgres?sslmode=disable"
}

func (h *fakeTB) postgresRequests(addr string) timedRequests {
	db := sqltest.Open(h, "pgx", postgresURL(addr))
	send := func(statement string) timedRequest {
		return func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, statement)
			return err
		}
	}
	return timedRequests{read: send("SELECT 1"), write: send("INSERT INTO writes DEFAULT VALUES")}
}

// openDistmutexOnPostgres connects as doc/stores/sql.md does.
func openDistmutexOnPostgres(s *jobSpec) (*distmutexClient, error) {
	url := postgresURL(s.Addrs[0])
	db, err := sql.Open("pgx", url)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(4)
	db.SetMaxIdleConns(4)
	var o sqldb.Options
	if s.Peer == distmutexListenPeer {
		o.Listen = listenTo(url)
	}
	b, err := sqldb.New(db, sqldb.PostgreSQL, &o)
	if err != nil {
		return nil, err
	}
	// Check creates the table before the first round.
	if err := b.Check(context.Background()); err != nil {
		return nil, err
	}
	return newDistmutexClient(s, b, func() { b.Close(cancelledContext()); db.Close() })
}

func listenTo(url string) sqldb.ListenFunc {
	return func(ctx context.Context, channel string, notify func(string)) error {
		conn, err := pgx.Connect(ctx, url)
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

// advisoryClient takes PostgreSQL's advisory locks in the cheapest way: with prepared statements,
// and a dedicated pgx connection for each goroutine.
type advisoryClient struct {
	conns              []*pgx.Conn
	used               int
	lockSQL, unlockSQL string
}

func newAdvisory(s *jobSpec) (*advisoryClient, error) {
	c := &advisoryClient{lockSQL: "SELECT pg_advisory_lock($1)", unlockSQL: "SELECT pg_advisory_unlock($1)"}
	if s.Readers {
		c.lockSQL = "SELECT pg_advisory_lock_shared($1)"
		c.unlockSQL = "SELECT pg_advisory_unlock_shared($1)"
	}
	for range s.Goroutines {
		conn, err := pgx.Connect(context.Background(), postgresURL(s.Addrs[0]))
		if err != nil {
			return nil, err
		}
		c.conns = append(c.conns, conn)
	}
	return c, nil
}

func (c *advisoryClient) Close() {
	for _, conn := range c.conns {
		conn.Close(context.Background())
	}
}

func (c *advisoryClient) Mutex(key string) Lock {
	conn := c.conns[c.used]
	c.used++
	return advisoryLock{c, conn, int64(crc32.ChecksumIEEE([]byte(key)))}
}

type advisoryLock struct {
	c    *advisoryClient
	conn *pgx.Conn
	key  int64
}

func (l advisoryLock) Lock(ctx context.Context) error {
	_, err := l.conn.Exec(ctx, l.c.lockSQL, l.key)
	return err
}

func (l advisoryLock) Unlock() error {
	_, err := l.conn.Exec(context.Background(), l.c.unlockSQL, l.key)
	return err
}

func (l advisoryLock) Token() int64 { return 0 }
