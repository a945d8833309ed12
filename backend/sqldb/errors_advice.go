package sqldb

// This file adds advice to the errors of a misconfigured database. The database's own messages
// refer to our SQL statements, which the user has never seen.

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
)

const (
	grantRightsAdvice = "the user needs SELECT, INSERT, UPDATE and DELETE on the table of locks, and the right to create it if it is missing"
	renameTableAdvice = "the table lacks the columns of a table of locks, so choose another name for that"
)

// addAdvice adds a remedy to err, if a remedy is known. c is the class of err.
func (d Dialect) addAdvice(c errorClass, err error) error {
	var advice string
	switch c {
	case classRefused:
		advice = dialects[d].remedy(err)
	// The error may be unknown because the driver is for another database than the dialect.
	case classUnknown:
		if other, known := dialectOfDriver(err); known && other != d {
			advice = fmt.Sprintf("the driver is for %v, so pass that dialect to New", other)
		}
	}
	if advice == "" {
		return err
	}
	return fmt.Errorf("%w; %s", err, advice)
}

// dialectOfDriver returns the dialect of the driver that has made err, by the path of that driver's
// package.
func dialectOfDriver(err error) (_ Dialect, known bool) {
	for ; err != nil; err = errors.Unwrap(err) {
		t := reflect.TypeOf(err)
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		for _, driver := range []struct {
			path    string
			dialect Dialect
		}{
			{pgxPackage, PostgreSQL}, {pqPackage, PostgreSQL},
			{"github.com/go-sql-driver/mysql", MySQL},
			{"modernc.org/sqlite", SQLite}, {"github.com/mattn/go-sqlite3", SQLite},
		} {
			if strings.HasPrefix(t.PkgPath(), driver.path) {
				return driver.dialect, true
			}
		}
	}
	return 0, false
}

func remedyPostgreSQL(err error) string {
	reply, ok := errors.AsType[postgresError](err)
	switch {
	case !ok:
		return ""
	// Code 42501 is insufficient_privilege. Check the message too, since the server uses the same
	// code for functions.
	case reply.SQLState() == "42501" && containsAny(reply, "for table"):
		return grantRightsAdvice
	case reply.SQLState() == "42703": // undefined_column
		return renameTableAdvice
	}
	return ""
}

func remedyMySQL(err error) string {
	switch number, _ := mysqlErrorNumber(err); number {
	case 1142: // a command is denied for a table
		return grantRightsAdvice
	case 1054: // unknown column
		return renameTableAdvice
	case 1046: // no database selected
		return "name one in the DSN, or before the name of the table"
	}
	return ""
}

func remedySQLite(err error) string {
	switch {
	case containsAny(err, "no such column"):
		return renameTableAdvice
	case containsAny(err, "unable to open database file"):
		return "check that the file's folder exists, and that this user may write there"
	}
	return ""
}
