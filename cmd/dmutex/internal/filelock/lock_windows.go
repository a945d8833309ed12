package filelock

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"

	"github.com/distmutex/distmutex/backend"
)

const noFollow = 0

// The kinds of lock.
const (
	shared    lockKind = 0
	exclusive lockKind = windows.LOCKFILE_EXCLUSIVE_LOCK
)

// grantFolderUsersAccess does nothing: a new file inherits the access list of its folder.
func grantFolderUsersAccess(*os.File) {}

// tryLock locks a file until the file is closed or the process ends. It locks one byte far beyond
// the end of the file. Locking the content would keep other processes from reading it.
func tryLock(f *os.File, kind lockKind) error {
	where := windows.Overlapped{OffsetHigh: 1 << 20}
	err := windows.LockFileEx(windows.Handle(f.Fd()), uint32(kind)|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, &where)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return backend.ErrHeld
	}
	return err
}
