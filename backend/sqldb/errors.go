package sqldb

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// errorClass says what an error of a database means for the caller.
type errorClass int

const (
	classUnknown      errorClass = iota // not a database reply; package cas marks network errors
	classRefused                        // the error lasts until somebody fixes its cause
	classUnavailable                    // the error is temporary
	classReadOnly                       // the server takes no writes, but reconnecting may help
	classFull                           // out of disk or memory
	classTxnConflict                    // no effect, as after a deadlock, so a retry is safe
	classDuplicate                      // the row exists
	classMissingTable                   // the table does not exist
	classUnprepared                     // a pooler has lost the driver's prepared statement
)

func (d Dialect) classify(err error) errorClass {
	switch c := dialects[d].classify(err); {
	case errors.Is(err, backend.ErrUnavailable):
		return classUnavailable
	case errors.Is(err, errReadOnly):
		return classReadOnly
	case errors.Is(err, errFileReplaced):
		return classTxnConflict
	case c == classUnknown && (isBrokenConnection(err) || containsAny(err, noPrimaryPhrases...)):
		return classUnavailable
	default:
		return c
	}
}

// wrap turns err into the error that callers of the backend check for, such as ErrUnavailable.
func (c errorClass) wrap(err error) error {
	switch c {
	case classRefused:
		return refusalError{withAdvice(err)}
	case classUnavailable, classReadOnly, classTxnConflict:
		return backend.Unavailable(err)
	case classFull:
		return fmt.Errorf("%w: %w", backend.ErrFull, refusalError{err})
	case classDuplicate:
		return cas.ErrConflict
	case classMissingTable:
		return fmt.Errorf("%w: %w; create the table with the statement of sqldb.Schema", ErrNoTable, err)
	case classUnprepared:
		return fmt.Errorf("%w; set max_prepared_statements in the pooler, or have the driver prepare no statements", err)
	}
	return err
}

// withAdvice adds a remedy to the refusal of a misconfigured database. The database's own messages
// refer to our SQL statements, which the user has never seen.
func withAdvice(err error) error {
	state := sqlState(err)
	number, _ := mysqlErrorNumber(err)
	switch {
	// PostgreSQL uses the code 42501 for the rights to functions too, so check the message.
	case state == "42501" && containsAny(err, "for table"), number == 1142:
		return fmt.Errorf("%w; the user needs SELECT, INSERT, UPDATE and DELETE on the table of locks, and the right to create it if it is missing", err)
	case state == "42703", number == 1054, containsAny(err, "no such column"):
		return fmt.Errorf("%w; the table lacks the columns of a table of locks, so choose another name for that", err)
	case number == 1046: // no database selected
		return fmt.Errorf("%w; name one in the DSN, or before the name of the table", err)
	case containsAny(err, "unable to open database file"):
		return fmt.Errorf("%w; check that the file's folder exists, and that this user may write there", err)
	}
	return err
}

// refusalError wraps an error, and hides any network errors in it. A driver that tries several
// addresses reports the errors of all of them, and a wrong password must not look like an outage
// because other addresses were unreachable.
type refusalError struct{ error }

func (r refusalError) Is(target error) bool { return errors.Is(r.error, target) }

func (r refusalError) As(target any) bool {
	switch target.(type) {
	case **net.OpError, **net.DNSError, *syscall.Errno:
		return false
	}
	return errors.As(r.error, target)
}

func isBrokenConnection(err error) bool {
	if errors.Is(err, driver.ErrBadConn) || errors.Is(err, sql.ErrConnDone) {
		return true
	}
	if err.Error() == "invalid connection" { // go-sql-driver/mysql hides the cause
		return true
	}
	var pgx interface{ SafeToRetry() bool }
	return errors.As(err, &pgx) && strings.HasSuffix(err.Error(), "conn closed")
}

// isClosedPool reports whether the program has closed its *sql.DB, or the pgx pool behind it. It
// compares texts, since database/sql has no sentinel error for this.
func isClosedPool(err error) bool {
	return err.Error() == "sql: database is closed" || err.Error() == "closed pool"
}

// noPrimaryPhrases has the words with which pgx and lib/pq refuse a server because of
// target_session_attrs.
var noPrimaryPhrases = []string{"read only connection", "server is in standby mode", "session is read-only", "server is in hot standby mode"}

// containsAny reports whether the message of err has one of the phrases, which are in lower case.
func containsAny(err error, phrases ...string) bool {
	message := strings.ToLower(err.Error())
	return slices.ContainsFunc(phrases, func(p string) bool { return strings.Contains(message, p) })
}

// postgresError is an error that PostgreSQL has sent, in pgx and in lib/pq.
type postgresError interface {
	error
	SQLState() string
}

// sqlState returns the code of an error that PostgreSQL has sent, or "" for any other error.
func sqlState(err error) string {
	if reply, ok := errors.AsType[postgresError](err); ok {
		return reply.SQLState()
	}
	return ""
}

// isInaccessible reports whether a PostgreSQL statement failed because an object that it names does
// not exist, or because the user may not access that object.
func isInaccessible(err error) bool { return strings.HasPrefix(sqlState(err), "42") }

func classifyPostgreSQL(err error) errorClass {
	var reply postgresError
	if !errors.As(err, &reply) {
		return classUnknown
	}
	switch state := reply.SQLState(); state {
	case "40001", "40P01": // serialization_failure, deadlock_detected
		return classTxnConflict
	case "42P01":
		return classMissingTable
	case "42P05", "26000": // duplicate_prepared_statement, invalid_sql_statement_name
		return classUnprepared
	case "53100", "53200": // disk_full, out_of_memory
		return classFull
	case "53300", // too_many_connections
		"55P03", "57014", "25P03", "25P04", // the time-outs of locks, statements and transactions
		"57P01", "57P02", "57P03", "57P05": // the server stops or starts, or has ended the session
		return classUnavailable
	case "25006": // read_only_sql_transaction
		return classReadOnly
	case "XX000": // internal_error, which the proxies of Supabase and Neon use for their own errors
		if containsAny(reply, "max client", "couldn't connect to compute node") {
			return classUnavailable
		}
		return classRefused
	case "08P01": // PgBouncer uses this code for nearly everything
		if containsAny(reply, "authentication failed", "no such ", "ssl required", "unsupported startup parameter", "login rejected", "config error") {
			return classRefused
		}
		return classUnavailable
	default:
		if strings.HasPrefix(state, "08") { // connection exceptions
			return classUnavailable
		}
		return classRefused
	}
}

// The errors with which MySQL refuses a login for lack of connections.
const (
	tooManyConnections     = 1040
	tooManyUserConnections = 1203
	userLimitReached       = 1226
)

// mysqlErrorNumber returns the number of an error that MySQL has sent.
func mysqlErrorNumber(err error) (int64, bool) {
	return findErrorCode(err, func(v reflect.Value) reflect.Value { return fieldByName(v, "Number") })
}

func classifyMySQL(err error) errorClass {
	number, ok := mysqlErrorNumber(err)
	if !ok {
		return classUnknown
	}
	switch number {
	case 1213, 1020, 3101: // a deadlock, or a conflict in snapshot isolation or group replication
		return classTxnConflict
	case 1062:
		return classDuplicate
	case 1146:
		return classMissingTable
	case 1021, 1114, 1037, 1038, 1041: // the disk, the table or the memory is full
		return classFull
	case tooManyConnections, tooManyUserConnections, userLimitReached,
		1053, 3032, // the server stops, or is in offline_mode
		1152, 1158, 1159, 1160, 1161, 1927, 4031, // the connection failed, or was killed
		1205, 1317, 1969, 3024, // the statement timed out, or was killed
		2002, 2003, 2006, 2013, 9001, 9002: // a proxy has lost its server, or finds none
		return classUnavailable
	case 1290, 1792, 1836, 1036, 1874, // the server, the transaction or InnoDB is read-only
		1047, 3100: // the node is cut off from its cluster
		return classReadOnly
	case 1105: // "unknown error"; Vitess puts its own code into the message
		if containsAny(err, "code = unavailable", "primary is not serving", "no healthy tablet") {
			return classUnavailable
		}
	}
	return classRefused
}

func classifySQLite(err error) errorClass {
	result, ok := findErrorCode(err, func(v reflect.Value) reflect.Value {
		if result := callMethods(v, "Code"); result.IsValid() {
			return result
		}
		return fieldByName(v, "Code")
	})
	if !ok {
		return classUnknown
	}
	// The low byte of an extended result code is the primary one.
	switch result & 0xff {
	case 5, 6, 15: // BUSY, LOCKED, PROTOCOL
		return classTxnConflict
	case 7, 13: // NOMEM, FULL
		return classFull
	case 9: // INTERRUPT
		return classUnavailable
	}
	if strings.Contains(err.Error(), "no such table") { // this error has no code of its own
		return classMissingTable
	}
	return classRefused
}

// findErrorCode applies find to err and to each error that err wraps, and returns the first result
// that is a number. It uses reflection because drivers have no common interface for their codes,
// and this package imports no driver.
func findErrorCode(err error, find func(reflect.Value) reflect.Value) (int64, bool) {
	for ; err != nil; err = errors.Unwrap(err) {
		if number, ok := asInt64(find(reflect.ValueOf(err))); ok {
			return number, true
		}
	}
	return 0, false
}
