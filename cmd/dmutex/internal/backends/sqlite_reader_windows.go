package backends

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

func tryReadLock(file *os.File) (lockedFile bool, err error) {
	err = windows.LockFileEx(windows.Handle(file.Fd()), windows.LOCKFILE_FAIL_IMMEDIATELY, 0, sharedLockSize, 0, &windows.Overlapped{Offset: sharedLockOffset})
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return false, nil
	}
	return err == nil, err
}
