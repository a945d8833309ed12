package sqldb_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
)

// The tests on real databases are in test/stores/sql. The tests here need a driver that misbehaves
// on request.

// failingDriver is a driver that answers each query with the error that the function returns.
type failingDriver func(ctx context.Context, query string) error

func (f failingDriver) Connect(context.Context) (driver.Conn, error) { return f, nil }
func (failingDriver) Driver() driver.Driver                          { return nil }
func (failingDriver) Prepare(string) (driver.Stmt, error)            { return nil, errors.ErrUnsupported }
func (failingDriver) Begin() (driver.Tx, error)                      { return nil, errors.ErrUnsupported }
func (failingDriver) Close() error                                   { return nil }

func (f failingDriver) QueryContext(ctx context.Context, query string, _ []driver.NamedValue) (driver.Rows, error) {
	return nil, f(ctx, query)
}

func mustOpen(t *testing.T, d sqldb.Dialect, f failingDriver) *cas.Backend {
	db := sql.OpenDB(struct{ failingDriver }{f})
	b, err := sqldb.New(db, d, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = b.Close(context.Background()), db.Close() })
	return b
}

func TestNewRefusesBadArguments(t *testing.T) {
	db := sql.OpenDB(failingDriver(nil))
	defer db.Close()
	check := func(field string, db *sql.DB, d sqldb.Dialect, o sqldb.Options) {
		t.Helper()
		_, err := sqldb.New(db, d, &o)
		if invalid, ok := errors.AsType[*backend.InvalidError](err); !ok || invalid.Field != field {
			t.Errorf("%+v: got %v, want an invalid %s", o, err, field)
		}
	}
	check("DB", nil, sqldb.SQLite, sqldb.Options{})
	check("Dialect", db, 0, sqldb.Options{})
	check("Poll", db, sqldb.SQLite, sqldb.Options{Poll: time.Hour})
	check("Listen", db, sqldb.MySQL, sqldb.Options{Listen: func(context.Context, string, func(string)) error { return nil }})
	for _, table := range []string{`a"; DROP TABLE b`, "a`", "a?", "a\n", "A", "1a", "a.b.c", ".a", strings.Repeat("a", 64)} {
		check("Table", db, sqldb.PostgreSQL, sqldb.Options{Table: table})
	}
	if _, err := sqldb.Schema(sqldb.MySQL, strings.Repeat("a", 63)); err != nil {
		t.Errorf("the longest name: %v", err)
	}
}

func TestCallReturnsBeforeItsStatementIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		b := mustOpen(t, sqldb.PostgreSQL, func(ctx context.Context, _ string) error {
			<-ctx.Done()
			return ctx.Err()
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := b.Check(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Millisecond {
			t.Errorf("got %v after %v, want the context's error at its deadline", err, time.Since(began))
		}
		if err := b.Close(t.Context()); err != nil || time.Since(began) != time.Second+time.Millisecond {
			t.Errorf("Close returned %v after %v, want it to wait a second for the statement", err, time.Since(began))
		}
	})
}

func TestListTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := mustOpen(t, sqldb.MySQL, func(ctx context.Context, _ string) error {
			<-ctx.Done()
			return ctx.Err()
		}).List(t.Context(), "")
		if !errors.Is(err, backend.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want ErrUnavailable that is not the caller's deadline", err)
		}
	})
}

// These types imitate the error types of several drivers.
type (
	sqlStateError    string
	numberFieldError struct {
		error
		Number uint16
	}
	codeFieldError struct {
		error
		Code int
	}
	codeMethodError uint8
	pgxError        string
)

func (s sqlStateError) Error() string    { return string(s) }
func (s sqlStateError) SQLState() string { return string(s[:5]) }
func (e pgxError) Error() string         { return string(e) }
func (pgxError) SafeToRetry() bool       { return true }
func (codeMethodError) Error() string    { return "sqlite" }
func (c codeMethodError) Code() uint8    { return uint8(c) }

func TestErrorsAreClassifiedByTheirCodes(t *testing.T) {
	cause := errors.New("cause")
	for _, test := range []struct {
		dialect  sqldb.Dialect
		err      error
		want     error // nil for a permanent error, which has no mark
		repeated bool
	}{
		{dialect: sqldb.PostgreSQL, err: sqlStateError("40001"), want: backend.ErrUnavailable, repeated: true},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("57P03"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("53200"), want: backend.ErrFull, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("28P01"), want: nil, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("08P01 server conn crashed?"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("08P01 SASL authentication failed"), want: nil, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("08006"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("25006"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("25P04"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("XX000 Max client connections reached"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError("XX000 Tenant or user not found"), want: nil, repeated: false},
		{dialect: sqldb.PostgreSQL, err: errors.New("ValidateConnect failed: read only connection"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sqlStateError(`3D000 database "read only connection" does not exist`), want: nil, repeated: false},
		{dialect: sqldb.PostgreSQL, err: driver.ErrBadConn, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: sql.ErrConnDone, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: pgxError("conn closed"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: pgxError("conn busy"), want: nil, repeated: false},
		{dialect: sqldb.PostgreSQL, err: io.ErrUnexpectedEOF, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.PostgreSQL, err: cause, want: nil, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 1213}, want: backend.ErrUnavailable, repeated: true},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 1040}, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 1045}, want: nil, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 1290}, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 1036}, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 3032}, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 9001}, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{errors.New("primary is not serving"), 1105}, want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.MySQL, err: &numberFieldError{cause, 1105}, want: nil, repeated: false},
		{dialect: sqldb.MySQL, err: errors.New("invalid connection"), want: backend.ErrUnavailable, repeated: false},
		{dialect: sqldb.SQLite, err: codeFieldError{cause, 517}, want: backend.ErrUnavailable, repeated: true},
		{dialect: sqldb.SQLite, err: codeMethodError(13), want: backend.ErrFull, repeated: false},
		{dialect: sqldb.SQLite, err: codeMethodError(11), want: nil, repeated: false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var sent atomic.Int32
			err := mustOpen(t, test.dialect, func(_ context.Context, text string) error {
				// Don't count SHOW PROCESSLIST as a retry. The backend sends it to find an
				// unanswered statement.
				if text != "SHOW PROCESSLIST" {
					sent.Add(1)
				}
				return test.err
			}).Check(t.Context())
			for _, mark := range []error{backend.ErrUnavailable, backend.ErrFull} {
				if err == nil || errors.Is(err, mark) != (mark == test.want) || sent.Load() > 1 != test.repeated {
					t.Errorf("%v %#v: got %v after %d statements, want %v, repeated: %v", test.dialect, test.err, err, sent.Load(), test.want, test.repeated)
				}
			}
		})
	}
}

func TestTimeoutDuringRetriesReturnsTheDriverError(t *testing.T) {
	// The time-out comes either during a pause or during a statement.
	for _, hangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const busy = codeMethodError(5)
			var sent atomic.Int32
			err := mustOpen(t, sqldb.SQLite, func(ctx context.Context, _ string) error {
				if sent.Add(1) > 1 && hangs {
					<-ctx.Done()
				}
				return busy
			}).Check(t.Context())
			if !errors.Is(err, busy) || !errors.Is(err, backend.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("hangs=%v: got %v, want ErrUnavailable with the driver's error", hangs, err)
			}
		})
	}
}
