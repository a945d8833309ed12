package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"
	"strings"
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

// argBinding is a way to send the arguments of a statement.
type argBinding int

const (
	bindPositional argBinding = iota // parameters written as ?
	bindNumbered                     // parameters written as $1, $2 and so on
	bindInline                       // hex literals in the statement's text, for PostgreSQL
)

// tablePlaceholder stands for the table in the text of a statement.
const tablePlaceholder = "{table}"

// render returns the SQL and the driver's arguments for a statement. text has tablePlaceholder for
// the table, and ? for each argument: a []byte, a string or an int64.
func (r *route) render(text, table string, args []any) (string, []any) {
	var out strings.Builder
	for i, arg := range args {
		before, after, _ := strings.Cut(text, "?")
		out.WriteString(before)
		text = after
		switch r.binding {
		case bindPositional:
			out.WriteByte('?')
		case bindNumbered:
			out.WriteString("$" + strconv.Itoa(i+1))
		case bindInline:
			out.WriteString(postgresLiteral(arg))
		}
	}
	if r.binding == bindInline {
		args = nil
	} else if len(r.options) > 0 {
		args = slices.Concat(r.options, args)
	}
	// Insert the table's name after binding the arguments, since the schema's name may contain any
	// character, including a question mark.
	return strings.ReplaceAll(out.String()+text, tablePlaceholder, table), args
}

// postgresLiteral returns a PostgreSQL expression for the value of arg, to use in place of a
// parameter. It writes bytes and strings in hex, which needs no escapes, so no setting or encoding
// can allow an SQL injection.
func postgresLiteral(arg any) string {
	switch arg := arg.(type) {
	case []byte:
		return fmt.Sprintf("decode('%x', 'hex')", arg)
	case string:
		return fmt.Sprintf("convert_from(decode('%x', 'hex'), pg_client_encoding())", arg)
	}
	return fmt.Sprintf("(%d)", arg.(int64))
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
