package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

const pageSize = 500

func (s *store) Delete(ctx context.Context, key, version string) error {
	return s.changeRow(ctx, "DELETE FROM {table} WHERE name = ? AND version = ?", []byte(key), version)
}

// Scan reads a page at a time, and holds no connection while it calls visit.
func (s *store) Scan(ctx context.Context, prefix string, visit func(string, cas.Entry) error) error {
	type row struct {
		key string
		cas.Entry
	}
	read := func(rows *sql.Rows) (row, error) {
		var now int64
		var key, version string
		var record []byte
		err := rows.Scan(&now, &key, &version, &record)
		return row{key, s.entry(now, version, record)}, err
	}
	text := fmt.Sprintf("SELECT %s, l.name, l.version, %s FROM {table} l WHERE l.name >= ? AND l.name < ? ORDER BY l.name LIMIT %d",
		dialects[s.dialect].clock, recordColumn, pageSize)
	// No key has a NUL, or is as long as end. Some drivers would send an empty start as NULL.
	start, end := max(prefix, "\x00"), prefix+strings.Repeat("\xff", backend.MaxKey+1-len(prefix))
	for {
		limited, cancel := context.WithTimeout(ctx, s.timeout)
		page, err := query(limited, s, read, text, []byte(start), []byte(end))
		cancel()
		if s.notCreatedYet(err) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, r := range page {
			if err := visit(r.key, r.Entry); err != nil {
				return err
			}
		}
		if len(page) < pageSize {
			return nil
		}
		start = page[len(page)-1].key + "\x00"
	}
}
