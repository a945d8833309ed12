package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"os"
)

var (
	errInMemory     = errors.New("the database is in memory, where each connection may see another one; use a file, or package memory")
	errFileReplaced = errors.New("the file of the database was deleted or replaced")
)

// sqliteFile identifies the database file that the pool's connections have opened, so that its
// deletion or replacement can be detected.
type sqliteFile struct {
	generation int
	path       string

	// info is nil if the driver does not store the database in a file of the operating system.
	info fs.FileInfo
}

// withFileCheck calls work. On SQLite, it returns an error unless conn uses the same file that a
// new connection would open. An open file stays usable after it is deleted or replaced. So without
// this check, a holder could renew its lock in a file that nobody else reads.
func (p *pool) withFileCheck(ctx context.Context, conn *sql.Conn, generation int, work func(*sql.Conn) error) error {
	if p.dialect != SQLite {
		return work(conn)
	}
	f := p.file.Load()
	if f == nil || f.generation != generation {
		var path sql.NullString
		if err := conn.QueryRowContext(ctx, "SELECT file FROM pragma_database_list WHERE name = 'main'").Scan(&path); err != nil {
			return err
		}
		if path.String == "" {
			return errInMemory
		}
		f = &sqliteFile{generation: generation, path: path.String}
		f.info, _ = os.Stat(f.path)
		p.file.Store(f)
	}
	err := work(conn)
	if now, _ := p.currentGeneration(); now != generation || f.isReplaced() {
		p.retire(generation, 0)
		return errFileReplaced
	}
	return err
}

func (f *sqliteFile) isReplaced() bool {
	if f.info == nil {
		return false
	}
	now, err := os.Stat(f.path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(now, f.info)
}
