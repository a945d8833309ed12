package fencing_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"sync"
)

// fakeAccountDB is a database/sql driver for a database with one row. It executes the example's
// UPDATE as a real database would.
type fakeAccountDB struct {
	id string

	mu             sync.Mutex
	balance, token int64
}

var errUnknownStatement = errors.New("the stand-in does not know this statement")

func (a *fakeAccountDB) Connect(context.Context) (driver.Conn, error) { return fakeConn{a}, nil }
func (a *fakeAccountDB) Driver() driver.Driver                        { return nil }

type fakeConn struct{ *fakeAccountDB }

func (fakeConn) Prepare(string) (driver.Stmt, error) { return nil, errUnknownStatement }
func (fakeConn) Begin() (driver.Tx, error)           { return nil, errUnknownStatement }
func (fakeConn) Close() error                        { return nil }

func (c fakeConn) ExecContext(_ context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if query != fencedUpdate {
		return nil, errUnknownStatement
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	balance, token, id := args[0].Value.(int64), args[1].Value.(int64), args[2].Value.(string)
	if id != c.id || c.token > token || token <= 0 {
		return driver.RowsAffected(0), nil
	}
	c.balance, c.token = balance, token
	return driver.RowsAffected(1), nil
}

func (c fakeConn) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return &fakeRows{left: []int64{c.balance}}, nil
}

type fakeRows struct{ left []int64 }

func (*fakeRows) Columns() []string { return []string{"balance"} }
func (*fakeRows) Close() error      { return nil }

func (r *fakeRows) Next(dest []driver.Value) error {
	if len(r.left) == 0 {
		return io.EOF
	}
	dest[0], r.left = r.left[0], r.left[1:]
	return nil
}
