package backends

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

// sqliteReader is a driver.Connector that reads a database file without creating other files beside
// it.
//
// Even a read-only connection to a database in WAL mode creates the files -wal and -shm, and it
// can't remove them. Jobs that run as a different user then can't write any more. So the reader
// uses these two files only if a writer has already created them. If they don't exist, the database
// file has all the data.
type sqliteReader struct{ sqliteFile }

// sharedLockOffset and sharedLockSize give the byte range on which SQLite's readers take a shared
// lock. A writer needs an exclusive lock on this range to remove the -wal and -shm files
// (sqlite.org/lockingv3.html, sqlite.org/walformat.html).
const sharedLockOffset, sharedLockSize = 1<<30 + 2, 510

func (r sqliteReader) Connect(ctx context.Context) (_ driver.Conn, err error) {
	if err := r.checkFolder(); err != nil {
		return nil, err
	}
	// Resolve symbolic links, since SQLite keeps the -wal file next to the real database file.
	path, err := filepath.EvalSymlinks(string(r.sqliteFile))
	if err != nil {
		return nil, err
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			file.Close()
		}
	}()
	if err := awaitReadLock(ctx, file); err != nil {
		return nil, err
	}
	var header [20]byte
	if _, err := file.ReadAt(header[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	query := "?mode=ro"
	switch wal, err := os.Stat(path + "-wal"); {
	case header[19] != 2: // not in WAL mode
	case err != nil || wal.Size() == 0:
		query += "&immutable=1"
	case isMissing(path + "-shm"):
		query += "&readonly_shm=1"
	}
	conn, err := r.Driver().Open(folderURL(path) + query)
	if err != nil {
		return nil, err
	}
	return &readerConn{conn, file}, nil
}

// awaitReadLock takes the lock of SQLite's readers, which lasts until file is closed.
func awaitReadLock(ctx context.Context, file *os.File) error {
	for {
		if locked, err := tryReadLock(file); locked || err != nil {
			return err
		}
		if !sleep.For(ctx, 5*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// readerConn is a connection that serves only one statement. The way to open the file depends on
// whether it has a writer, and that may change between statements.
type readerConn struct {
	driver.Conn
	lockedFile *os.File
}

func (*readerConn) IsValid() bool { return false }

func (c *readerConn) Close() error { return errors.Join(c.Conn.Close(), c.lockedFile.Close()) }
