package sqldb

import (
	"context"
	"database/sql"
)

// route describes how statements reach the database: through which driver, and whether through a
// pooler.
//
// lib/pq sends a statement and its parameters in two round trips, and so does pgx in some modes.
// Between them a pooler may change the server's connection, and the parameters then go to another
// client's statement. So on PostgreSQL the backend uses parameters only with pgx, and only if it
// can choose pgx's mode.
type route struct {
	binding argBinding
	pooled  bool  // a pooler is known to share the server's connections with other clients
	options []any // arguments for the driver, before the parameters
}

// render returns the SQL and the arguments of a statement, as argBinding.render does.
func (r *route) render(text, table string, args []any) (string, []any) {
	text, args = r.binding.render(text, table, args)
	if len(r.options) > 0 {
		args = append(r.options[:len(r.options):len(r.options)], args...)
	}
	return text, args
}

// routeOf returns the store's route, which it detects on the first connection.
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

// detectRoute finds out whether conn reaches PostgreSQL directly or through a pooler. It recognizes
// a pooler by the made-up process ID that the pooler sends at login.
func detectRoute(ctx context.Context, conn *sql.Conn) (*route, error) {
	r := &route{binding: bindInline}
	var greeted int64
	var known bool
	err := conn.Raw(func(raw any) error {
		if mode := pgxExecMode(raw); mode != nil {
			r.binding = bindNumbered
			r.options = []any{mode}
		}
		greeted, known = loginPID(raw)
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
		// Keep pgx's configured mode. Without a pooler every mode is safe, and prepared statements
		// are faster.
		r.options = nil
	}
	return r, nil
}
