package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"reflect"
	"strings"
)

// This file has what depends on a particular driver. The package imports none, so it knows them by
// the paths of their packages.
const (
	pgxPackage = "github.com/jackc/pgx/"
	pqPackage  = "github.com/lib/pq"
)

// isFrom reports whether the type of v, or of what v points to, is from a package below path.
func isFrom(v reflect.Value, path string) bool {
	v = reflect.Indirect(v)
	return v.IsValid() && strings.HasPrefix(v.Type().PkgPath(), path)
}

// hasDriver reports whether d is from a package below path, or wraps such a driver, as those for
// tracing do.
func hasDriver(d driver.Driver, path string) bool {
	const maxWrappers = 8 // a wrapper may refer to itself
	v := reflect.ValueOf(d)
	for range maxWrappers {
		if isFrom(v, path) {
			return true
		}
		outer := reflect.Indirect(v)
		if outer.Kind() != reflect.Struct {
			break
		}
		for i := range outer.NumField() {
			if f := outer.Field(i); f.Type() == reflect.TypeFor[driver.Driver]() {
				v = f.Elem()
			}
		}
	}
	return false
}

// discard closes a connection, where conn.Close would return it to the pool.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(raw any) error {
		// stdlib.OpenDBFromPool would return it to a pool of pgx, which drops only a closed one.
		if v := reflect.ValueOf(raw); isFrom(v, pgxPackage) {
			if inner, ok := call(v, "Conn"); ok {
				if c, ok := inner.Interface().(interface{ Close(context.Context) error }); ok {
					ctx, cancel := context.WithTimeout(context.Background(), pingLimit)
					defer cancel()
					_ = c.Close(ctx)
				}
			}
		}
		return driver.ErrBadConn
	})
}

// closeWhenCancelled closes a connection of lib/pq when ctx ends. That driver only asks the server
// to cancel, so a silent connection would keep its place in the pool until TCP gives up. intact ends
// the watch, and reports whether it has left the connection open.
func closeWhenCancelled(ctx context.Context, conn *sql.Conn) (intact func() bool) {
	intact = func() bool { return true }
	_ = conn.Raw(func(raw any) error {
		// Its Close may run beside a statement: it writes no buffer of the connection.
		if c, ok := raw.(driver.Conn); ok && isFrom(reflect.ValueOf(raw), pqPackage) {
			intact = context.AfterFunc(ctx, func() { _ = c.Close() })
		}
		return nil
	})
	return intact
}

// call returns the result of a method without arguments, if v has it.
func call(v reflect.Value, method string) (reflect.Value, bool) {
	if m := v.MethodByName(method); m.IsValid() && m.Type().NumIn() == 0 && m.Type().NumOut() == 1 {
		return m.Call(nil)[0], true
	}
	return reflect.Value{}, false
}
