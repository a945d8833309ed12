package backends

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

func tryReadLock(file *os.File) (locked bool, err error) {
	err = windows.LockFileEx(windows.Handle(file.Fd()), windows.LOCKFILE_FAIL_IMMEDIATELY, 0, sharedSize, 0, &windows.Overlapped{Offset: sharedFirst})
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return false, nil
	}
	return err == nil, err
}
