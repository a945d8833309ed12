package backends

import (
	"context"
	"database/sql/driver"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend/sqldb"
)

// parseSQLite reads sqlite:PATH or sqlite:///PATH.
func parseSQLite(c Config) (target, error) {
	if err := c.checkURL(); err != nil {
		return nil, err
	}
	l := parsedURL{origin: c.urls[0].origin, scheme: "sqlite"}
	tail := strings.TrimPrefix(c.urls[0].value, "sqlite:")
	if rest, ok := strings.CutPrefix(tail, "//"); ok {
		if tail = rest; !strings.HasPrefix(tail, "/") {
			return nil, l.errorf("SQLite has no host: write sqlite:/path/to/locks.db")
		}
	}
	if err := l.parseTail(tail); err != nil {
		return nil, err
	}
	if err := l.allowOnlyParams("table"); err != nil {
		return nil, err
	}
	d, err := newSQLTarget(l, sqldb.SQLite)
	if err != nil {
		return nil, err
	}
	switch {
	case l.path == "" || l.path == ":memory:" || strings.HasSuffix(l.path, "/") || strings.HasPrefix(l.path, "file:"):
		return nil, l.errorf("the URL names no file: write sqlite:/path/to/locks.db")
	case strings.HasPrefix(l.path, "~"):
		return nil, l.errorf("~ is not expanded: write the whole path")
	case strings.Contains(strings.ToLower(tail), "sqlite:"):
		return nil, l.errorf("sqlite: takes one URL, since only Redis servers make a quorum")
	}
	if d.name = localPath(l.path); !filepath.IsAbs(d.name) {
		if d.name, err = filepath.Abs(filepath.Join(c.dir, d.name)); err != nil {
			return nil, err
		}
	}
	d.connector = sqliteFile(d.name)
	return d, nil
}

// sqliteFile is a driver.Connector for the file with this path.
type sqliteFile string

func (sqliteFile) Driver() driver.Driver { return new(sqlite.Driver) }

// checkFolder checks that the file's folder exists. SQLite's own error would not say why it can't
// open the file.
func (f sqliteFile) checkFolder() error {
	if _, err := os.Stat(filepath.Dir(string(f))); err != nil {
		return fmt.Errorf("the folder of the database: %w", err)
	}
	return nil
}

func (f sqliteFile) Connect(context.Context) (driver.Conn, error) {
	if err := f.checkFolder(); err != nil {
		return nil, err
	}
	// In WAL mode, a waiter that is suspended in the middle of a read blocks no other process. With
	// synchronous(FULL), a parked lock survives a loss of power.
	return f.Driver().Open(folderURL(string(f)) + "?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)")
}
