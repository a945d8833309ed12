package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"time"
)

var errReadOnly = errors.New("the server is read-only")

// writableCheckMaxAge is how long the read_only check before a write is skipped, once the server
// was found writable.
const writableCheckMaxAge = time.Second

// primaryCheck rejects writes to a MySQL server that has read_only set, since MySQL itself lets an
// administrator write there. It also rejects connections without autocommit. A nil primaryCheck
// checks nothing: the other databases refuse such writes themselves, and always commit.
//
// The write's own statement can't test read_only and autocommit. With binlog_format=STATEMENT a
// replica would evaluate the test again, and skip the write.
type primaryCheck struct {
	// writableAt is when the server was last found writable. It is nil if the last check found the
	// server read-only.
	writableAt atomic.Pointer[time.Time]
}

// observeWritability notes a value of @@read_only, and reports whether it means that the server is
// writable.
func (c *primaryCheck) observeWritability(value string) bool {
	if c == nil {
		return true
	}
	if value != "0" && value != "OFF" { // MariaDB 12 reports words instead of numbers
		c.writableAt.Store(nil)
		return false
	}
	c.writableAt.Store(new(time.Now()))
	return true
}

// checkedWrite calls write, which uses conn. It fails if write has changed rows of a read-only
// server, or has not committed them.
//
// Exclusion rests on the check after the write: if the server is still writable then, the write
// came before any switchover. The check before the write only keeps stray writes off a replica.
func (c *primaryCheck) checkedWrite(ctx context.Context, conn *sql.Conn, write func() (int64, error)) (int64, error) {
	if c == nil {
		return write()
	}
	if at := c.writableAt.Load(); at == nil || time.Since(*at) > writableCheckMaxAge {
		if err := c.verifyWritable(ctx, conn); err != nil {
			return 0, err
		}
	}
	rows, err := write()
	if err == nil && rows > 0 {
		err = c.verifyWritable(ctx, conn)
	}
	return rows, err
}

func (c *primaryCheck) verifyWritable(ctx context.Context, conn *sql.Conn) error {
	var value string
	var commits bool
	if err := conn.QueryRowContext(ctx, "SELECT "+dialects[MySQL].readOnlySQL+", "+dialects[MySQL].autocommitSQL).Scan(&value, &commits); err != nil {
		return err
	}
	if !commits {
		return errNoAutocommit
	}
	if !c.observeWritability(value) {
		return errReadOnly
	}
	return nil
}
