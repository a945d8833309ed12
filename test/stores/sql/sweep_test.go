package sql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// List and the sweep must work with a pool of only one connection, even if they need several pages
// of rows.
func testListAndSweep(t *testing.T, d *database) {
	// Turn on sql_safe_updates for MySQL, so that the test fails if a DELETE would scan the whole
	// table.
	db, table := d.openPool(t, map[sqldb.Dialect]string{sqldb.MySQL: "&sql_safe_updates=1"}[d.dialect]), uniqueName()
	db.SetMaxOpenConns(1)
	b := d.newBackend(t, db, sqldb.Options{Table: table})
	keys := []string{"\x01", "a", "a%", "a'", "a\xff", "b", "unused\xff", strings.Repeat("\xff", backend.MaxKey)}
	for _, key := range keys {
		mustAcquire(t, b, key, "a")
	}
	const old = `'{"format":1,"nonce":"N","token":1}'` // last locked in 1970
	literal := map[bool]string{true: `'\x%x'`, false: "x'%x'"}[d.dialect == sqldb.PostgreSQL]
	// At full effort, there are more unused rows than a single statement examines.
	unused := effort.Rounds(21_000)
	var rows []string
	for i := range unused {
		rows = append(rows, fmt.Sprintf("("+literal+", 'v%d', %s)", fmt.Sprint("unused \xff", i), i, old))
	}
	for some := range slices.Chunk(rows, 500) {
		mustExec(t, db, "INSERT INTO "+table+" VALUES "+strings.Join(some, ", "))
	}

	for prefix, want := range map[string][]string{"": keys, "a": keys[1:5], "a%": keys[2:3], "A": nil, "\xff": keys[7:], keys[7]: keys[7:]} {
		all, err := b.List(t.Context(), prefix)
		must(t, err)
		if !slices.EqualFunc(all, want, func(l backend.Listing, key string) bool { return l.Key == key }) {
			t.Errorf("List(%.20q) has %d keys, want %.20q", prefix, len(all), want)
		}
	}
	read := 0
	for q := (cas.PageQuery{Owned: true}); ; {
		page, err := b.Store().(cas.Pager).Page(t.Context(), q)
		must(t, err)
		if read, q.Cursor = read+len(page.Entries), page.Next; q.Cursor == "" {
			break
		}
	}
	if read != len(keys) {
		t.Errorf("List reads %d rows, want the %d that have an owner", read, len(keys))
	}

	// Backdate the control record, so that the next backend starts a sweep of unused rows.
	mustExec(t, db, fmt.Sprintf("UPDATE %s SET record = %s WHERE name = "+literal, table, old, "distmutex-control"))
	next := d.newBackend(t, db, sqldb.Options{Table: table, Report: func(err error) { t.Error(err) }})
	mustAcquire(t, next, "new", "a")
	used, records := len(keys)+2, table+" WHERE length(name) > 0" // without the row of the timeline
	// Wait for 1,000 deleted rows at a time, each step with its own time limit, since the time for
	// the whole sweep depends on the machine.
	for left := unused; left > 0; left -= 1000 {
		eventually(t, "the sweep goes on", func() bool { return countRows(t, db, records) <= used+left })
	}
	eventually(t, "only used rows are left", func() bool { return countRows(t, db, records) == used })
}
