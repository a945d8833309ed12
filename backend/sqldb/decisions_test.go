package sqldb

import (
	"database/sql/driver"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestRenderBindsArgumentsForEachRoute(t *testing.T) {
	const text, table = "UPDATE {table} SET a = ? WHERE b = ? AND c > -?", `"a?$1".t`
	args := []any{"'; --?{table}", []byte("\\\xff"), int64(-7)}
	for _, test := range []struct {
		route  route
		want   string
		params []any
	}{
		{route{binding: bindPositional}, `UPDATE "a?$1".t SET a = ? WHERE b = ? AND c > -?`, args},
		{route{binding: bindNumbered}, `UPDATE "a?$1".t SET a = $1 WHERE b = $2 AND c > -$3`, args},
		{route{binding: bindNumbered, options: []any{"mode"}}, `UPDATE "a?$1".t SET a = $1 WHERE b = $2 AND c > -$3`, append([]any{"mode"}, args...)},
		{route{binding: bindInline}, `UPDATE "a?$1".t SET a = convert_from(decode('273b202d2d3f7b7461626c657d', 'hex'), pg_client_encoding())` +
			` WHERE b = decode('5cff', 'hex') AND c > -(-7)`, nil},
	} {
		got, params := test.route.render(text, table, args)
		if got != test.want || !reflect.DeepEqual(params, test.params) {
			t.Errorf("got %s with %q, want %s with %q", got, params, test.want, test.params)
		}
	}
}

func TestUnwrapDriverConnFindsAWrappedConnection(t *testing.T) {
	type loop struct{ driver.Conn }
	type hidden interface{ driver.Conn }
	inner, here := new(fakeConn), reflect.TypeFor[fakeConn]().PkgPath()
	for _, raw := range []any{inner, struct{ driver.Conn }{inner}, &struct{ hidden }{struct{ *fakeConn }{inner}}} {
		if got := unwrapDriverConn(raw, here); !got.IsValid() || got.Interface() != inner {
			t.Errorf("%T: got %v", raw, got)
		}
	}
	endless := new(loop)
	endless.Conn = endless
	for _, raw := range []any{nil, (*loop)(nil), loop{}, endless} {
		if unwrapDriverConn(raw, pgxPackage).IsValid() || pgxExecMode(raw) != nil {
			t.Errorf("%T counts as pgx", raw)
		}
	}
}

func TestParseSearchPathHandlesQuotesCaseAndUser(t *testing.T) {
	for path, want := range map[string][]string{
		``:                       nil,
		`""`:                     {""},
		`"$user", public`:        {"me", "public"},
		` $user ,AZ_Ä,"AZ, ""b"`: {"me", "az_Ä", `AZ, "b`},
	} {
		if got := parseSearchPath(path, "me"); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestChooseSchemaFindsTheTableOrRefusesAnAmbiguousPath(t *testing.T) {
	for _, test := range []struct {
		name, known    string
		path           []string // the current search_path; without a SET it is me, public
		tables         []string // the schemas that have the table
		want           string
		pooled, exists bool
		err            error
	}{
		{name: "first use", path: []string{"public"}, want: "public"},
		{name: "first use by a tenant", path: []string{"a"}, tables: []string{"b"}, want: "a"},
		{name: "first use after a SET behind a pooler", path: []string{"a", "public"}, pooled: true, err: ErrSearchPath},
		{name: "first use after a harmless SET", path: []string{"public"}, pooled: true, want: "public"},
		{name: "an empty path, and no table"},
		{name: "an empty path, and a tenant's table", tables: []string{"b"}, err: ErrSearchPath},
		{name: "later in the path", path: []string{"me", "public"}, tables: []string{"a", "public"}, want: "public", exists: true},
		{name: "a tenant's table", path: []string{"a"}, tables: []string{"a", "public"}, want: "a", exists: true},
		{name: "hidden by a SET", path: []string{"a"}, tables: []string{"public"}, err: ErrSearchPath},
		{name: "an empty path, and one table", tables: []string{"me"}, want: "me", exists: true},
		{name: "an empty path, and two tables", tables: []string{"a", "me"}, err: ErrSearchPath},
		{name: "known, and a SET", known: "public", path: []string{"a"}, tables: []string{"a", "public"}, want: "public", exists: true},
		{name: "dropped", known: "public", path: []string{"a"}, want: "public"},
		{name: "dropped, and a SET", known: "public", path: []string{"a"}, tables: []string{"a"}, want: "public"},
		{name: "a tenant's was dropped", known: "a", path: []string{"a"}, tables: []string{"public"}, want: "a"},
		{name: "moved within the path", known: "public", path: []string{"me", "public"}, tables: []string{"me"}, want: "me", exists: true},
	} {
		row := catalogRow{login: "me", role: "me", defaultPath: `"$user", public`, path: strings.Join(test.path, ", "), tables: len(test.tables)}
		if len(test.path) > 0 {
			row.currentSchema = test.path[0]
		}
		first := slices.IndexFunc(test.path, func(s string) bool { return slices.Contains(test.tables, s) })
		rows := []catalogRow{row}
		for i, schema := range test.tables {
			row.schema, row.visible = schema, first >= 0 && test.path[first] == schema
			rows = append(rows[:i], row)
		}
		got, exists, err := chooseSchema(test.known, test.pooled, rows)
		if got != test.want || exists != test.exists || !errors.Is(err, test.err) {
			t.Errorf("%s: got %q, %v, %v; want %q, %v, %v", test.name, got, exists, err, test.want, test.exists, test.err)
		}
	}
}
