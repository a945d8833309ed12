package sqldb

import (
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

const (
	pageSize = 1000

	// maxFilteredRows limits the rows that one statement searches for held locks. No index helps
	// with that search, and the statement has to end within Options.Timeout however large the table
	// is.
	maxFilteredRows = 20_000

	// deleteBatchSize keeps a statement below the 999 parameters of SQLite before version 3.32.
	deleteBatchSize = 480
)

// mayBeOwnedSQL is a condition that leaves out the records of free keys, as cas.PageQuery.Owned
// allows.
const mayBeOwnedSQL = `(l.record LIKE '%"owner"%' OR l.record NOT LIKE '{"format":1,%}')`

// Page returns one page of records, sorted by name. A cursor is the lowest name that its page can
// contain.
func (s *store) Page(ctx context.Context, q cas.PageQuery) (cas.Page, error) {
	page, err := s.page(ctx, q)
	if s.notCreatedYet(err) {
		return cas.Page{}, nil
	}
	return page, err
}

func (s *store) page(ctx context.Context, q cas.PageQuery) (page cas.Page, err error) {
	// The range from start to end covers all remaining keys with the prefix, since no key contains
	// NUL or is as long as end. start is at least "\x00", because some drivers would send an empty
	// value as NULL.
	start := max(q.Prefix, q.Cursor, "\x00")
	end := q.Prefix + strings.Repeat("\xff", backend.MaxKey+1-len(q.Prefix))
	db := dialects[s.dialect]
	where := "l.name >= ? AND l.name < ?"
	if q.Owned {
		beyond, err := query(ctx, s, firstColumn, fmt.Sprintf("SELECT %s FROM {table} l WHERE %s ORDER BY l.name LIMIT 1 OFFSET %d", db.hexNameSQL, where, maxFilteredRows),
			[]byte(start), []byte(end))
		if err != nil {
			return cas.Page{}, err
		}
		if len(beyond) > 0 {
			name, err := hex.DecodeString(string(beyond[0]))
			if err != nil {
				return cas.Page{}, err
			}
			end = string(name)
			page.Next = end
		}
		where += " AND " + mayBeOwnedSQL
	}
	rows, err := query(ctx, s, s.scanNamedEntry, fmt.Sprintf("SELECT %s, %s, l.version, %s FROM {table} l WHERE %s ORDER BY l.name LIMIT %d",
		db.clockSQL, db.hexNameSQL, recordColumn, where, pageSize), []byte(start), []byte(end))
	if err != nil {
		return cas.Page{}, err
	}
	page.Entries = make(map[string]cas.Entry, len(rows))
	for _, r := range rows {
		page.Entries[r.key] = r.Entry
	}
	if len(rows) == pageSize {
		page.Next = rows[pageSize-1].key + "\x00"
	}
	return page, nil
}

type namedEntry struct {
	key string
	cas.Entry
}

func (s *store) scanNamedEntry(rows *sql.Rows) (namedEntry, error) {
	var now int64
	var hexName, version string
	var record []byte
	if err := rows.Scan(&now, &hexName, &version, &record); err != nil {
		return namedEntry{}, err
	}
	key, err := hex.DecodeString(hexName)
	return namedEntry{string(key), s.entry(now, version, record)}, err
}

// DeleteBatch deletes the rows that still have the given versions. The statement matches names and
// versions as two separate lists. That is safe because versions are random, so a changed row
// matches no listed version.
func (s *store) DeleteBatch(ctx context.Context, versions map[string]string) (deleted int, _ error) {
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(versions)), deleteBatchSize) {
		// Pad the list to a multiple of 32 by repeating the last key. That limits the number of
		// distinct statement texts, each of which the driver keeps prepared.
		n := (len(keys) + 31) / 32 * 32
		args := make([]any, 2*n)
		for i := range n {
			key := keys[min(i, len(keys)-1)]
			args[i] = []byte(key)
			args[n+i] = versions[key]
		}
		list := "(?" + strings.Repeat(", ?", n-1) + ")"
		result, err := s.exec(ctx, "DELETE FROM {table} WHERE name IN "+list+" AND version IN "+list, args...)
		if err != nil && !s.notCreatedYet(err) {
			return deleted, err
		}
		deleted += int(result.rows)
	}
	return deleted, nil
}
