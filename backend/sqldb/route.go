package sqldb

import (
	"context"
	"database/sql"
)

// route is the way of statements to the database: the driver, and perhaps a pooler.
//
// lib/pq sends a statement and its parameters in two round trips, and so does pgx in some modes.
// Between them a pooler may change the server's connection, and the parameters then go to another
// client's statement. So PostgreSQL gets parameters only from a pgx whose mode the backend can choose.
type route struct {
	binding argBinding
	pooled  bool  // other clients are known to use the same connections of the server
	options []any // arguments for the driver, before the parameters
}

// render returns the SQL and the arguments of a statement, as binding.render does.
func (r *route) render(text, table string, args []any) (string, []any) {
	text, args = r.binding.render(text, table, args)
	if len(r.options) > 0 {
		args = append(r.options[:len(r.options):len(r.options)], args...)
	}
	return text, args
}

// routeOf returns the route of the store's first connection.
func (s *store) routeOf(ctx context.Context, conn *sql.Conn) (*route, error) {
	if r := s.route.Load(); r != nil {
		return r, nil
	}
	r := &route{binding: bindPositional}
	if s.dialect == PostgreSQL {
		var err error
		if r, err = detectRoute(ctx, conn); err != nil {
			return nil, err
		}
	}
	s.route.Store(r)
	return r, nil
}

// detectRoute finds the route to PostgreSQL. A pooler greets with a process ID that it has made up.
func detectRoute(ctx context.Context, conn *sql.Conn) (*route, error) {
	r := &route{binding: bindInline}
	var greeted int64
	var known bool
	err := conn.Raw(func(raw any) error {
		if mode := execMode(raw); mode != nil {
			r.binding = bindNumbered
			r.options = []any{mode}
		}
		greeted, known = greetingPID(raw)
		return nil
	})
	if err != nil || !known {
		return r, err
	}
	var actual int64
	if err := conn.QueryRowContext(ctx, "SELECT pg_catalog.pg_backend_pid()", r.options...).Scan(&actual); err != nil {
		return nil, err
	}
	r.pooled = actual != greeted
	if !r.pooled {
		r.options = nil // every mode is safe, and prepared statements are faster
	}
	return r, nil
}
