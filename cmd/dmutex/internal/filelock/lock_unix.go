//go:build unix

package filelock

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/distmutex/distmutex/backend"
)

// noFollow makes opening a symbolic link fail. Otherwise another user of a shared folder could use
// a link to redirect a write.
const noFollow = unix.O_NOFOLLOW

// The kinds of lock. On NFS an exclusive lock needs a file that is open for writing.
const (
	shared    lockKind = unix.LOCK_SH
	exclusive lockKind = unix.LOCK_EX
)

// grantFolderUsersAccess lets the users who may create files in the folder write to a new file,
// whatever the umask is. If that fails, as on a file system without modes, the file still works for
// its creator.
func grantFolderUsersAccess(f *os.File) {
	var dir, file unix.Stat_t
	if unix.Stat(filepath.Dir(f.Name()), &dir) != nil || unix.Fstat(int(f.Fd()), &file) != nil {
		return
	}
	mode := os.FileMode(file.Mode).Perm()
	switch {
	case dir.Mode&0o002 != 0:
		_ = f.Chmod(mode | 0o066)
	case dir.Mode&0o020 != 0 && (file.Gid == dir.Gid || f.Chown(-1, int(dir.Gid)) == nil):
		_ = f.Chmod(mode | 0o060)
	}
}

// tryLock locks a file until it is closed, or the process ends.
func tryLock(f *os.File, kind lockKind) error {
	err := unix.Flock(int(f.Fd()), int(kind)|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return backend.ErrHeld
	}
	return err
}
