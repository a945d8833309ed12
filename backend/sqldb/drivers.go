package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"reflect"
	"strings"
	"time"
)

// This file contains the code that depends on a particular driver. The package imports no driver,
// so it recognizes drivers by their package paths.
const (
	pgxPackage = "github.com/jackc/pgx/"
	pqPackage  = "github.com/lib/pq"
)

// maxWrappers limits how many nested wrappers are searched for the driver's connection, since a
// wrapper may refer to itself.
const maxWrappers = 8

// unwrapDriverConn finds the driver connection whose package path begins with path. That is raw
// itself, or a connection that raw wraps, as tracing wrappers do. If there is none,
// unwrapDriverConn returns the zero Value.
func unwrapDriverConn(raw any, path string) reflect.Value {
	return findConn(reflect.ValueOf(raw), path, maxWrappers)
}

func findConn(v reflect.Value, path string, depth int) reflect.Value {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	outer := reflect.Indirect(v)
	if outer.Kind() != reflect.Struct || depth < 0 {
		return reflect.Value{}
	}
	if v.Kind() == reflect.Pointer && strings.HasPrefix(outer.Type().PkgPath(), path) {
		// Make a new Value, since reflect can't call methods on a value from an unexported field.
		return reflect.NewAt(outer.Type(), v.UnsafePointer())
	}
	for i := range outer.NumField() {
		if f := outer.Field(i); f.Type().Implements(reflect.TypeFor[driver.Conn]()) {
			if inner := findConn(f, path, depth-1); inner.IsValid() {
				return inner
			}
		}
	}
	return reflect.Value{}
}

// pgxExecMode returns pgx.QueryExecModeExec, for use as a query argument. It returns nil if raw is
// not a pgx 5 connection, or if the argument would not reach pgx unchanged.
func pgxExecMode(raw any) any {
	mode := fieldByName(callMethods(unwrapDriverConn(raw, pgxPackage), "Conn", "Config"), "DefaultQueryExecMode")
	wrapper, ok := raw.(interface {
		driver.NamedValueChecker
		driver.ExecerContext
		driver.QueryerContext
	})
	if !ok || !mode.CanInt() {
		return nil
	}
	mode = reflect.New(mode.Type()).Elem()
	const queryExecModeExec = 4
	mode.SetInt(queryExecModeExec)
	arg := driver.NamedValue{Ordinal: 1, Value: mode.Interface()}
	if wrapper.CheckNamedValue(&arg) != nil || arg.Value != mode.Interface() {
		return nil
	}
	return arg.Value
}

// loginPID returns the process ID that PostgreSQL, or a pooler, has named at the login.
func loginPID(raw any) (int64, bool) {
	pq := unwrapDriverConn(raw, pqPackage)
	for _, v := range []reflect.Value{callMethods(unwrapDriverConn(raw, pgxPackage), "Conn", "PgConn", "PID"), fieldByName(pq, "pid"), fieldByName(pq, "processID")} {
		if pid, ok := asInt64(v); ok {
			return pid, true
		}
	}
	return 0, false
}

// discardConn really closes a connection, whereas conn.Close would return it to the pool.
func discardConn(conn *sql.Conn) {
	_ = conn.Raw(func(raw any) error {
		// Close pgx's own connection too. Otherwise, with stdlib.OpenDBFromPool, it would go back
		// to a pgx pool and be reused.
		if inner := callMethods(unwrapDriverConn(raw, pgxPackage), "Conn"); inner.IsValid() {
			if c, ok := inner.Interface().(interface{ Close(context.Context) error }); ok {
				ctx, cancel := context.WithTimeout(context.Background(), pingTimeout)
				defer cancel()
				_ = c.Close(ctx)
			}
		}
		return driver.ErrBadConn
	})
}

// cancelGrace is how long a lib/pq connection stays open after its context has ended, so that the
// driver's cancel request can arrive. PgBouncer drops that request if the connection is already
// closed, and the statement would then keep running on the server.
const cancelGrace = 500 * time.Millisecond

// closeWhenCancelled closes a lib/pq connection soon after ctx ends. That driver only asks the
// server to cancel, so an unresponsive connection would occupy the pool until TCP gives up. The
// returned function stops watching ctx, and reports whether the connection may be reused.
func closeWhenCancelled(ctx context.Context, conn *sql.Conn) (intact func() bool) {
	intact = func() bool { return true }
	_ = conn.Raw(func(raw any) error {
		// It is safe to call lib/pq's Close while a statement runs, since Close does not write to
		// the connection's buffers.
		if inner := unwrapDriverConn(raw, pqPackage); inner.IsValid() {
			returned := make(chan struct{})
			stop := context.AfterFunc(ctx, func() {
				select {
				case <-returned:
				case <-time.After(cancelGrace):
					_ = inner.Interface().(driver.Conn).Close()
				}
			})
			intact = func() bool {
				close(returned)
				return stop()
			}
		}
		return nil
	})
	return intact
}

// callMethods calls a chain of methods without arguments. It returns the zero Value if one is
// missing.
func callMethods(v reflect.Value, methods ...string) reflect.Value {
	for _, name := range methods {
		if !v.IsValid() {
			break
		}
		m := v.MethodByName(name)
		if !m.IsValid() || m.Type().NumIn() != 0 || m.Type().NumOut() != 1 {
			return reflect.Value{}
		}
		v = m.Call(nil)[0]
	}
	return v
}

func fieldByName(v reflect.Value, name string) reflect.Value {
	v = reflect.Indirect(v)
	if v.Kind() == reflect.Struct {
		return v.FieldByName(name)
	}
	return reflect.Value{}
}

func asInt64(v reflect.Value) (int64, bool) {
	switch {
	case v.CanInt():
		return v.Int(), true
	case v.CanUint():
		return int64(v.Uint()), true
	}
	return 0, false
}
