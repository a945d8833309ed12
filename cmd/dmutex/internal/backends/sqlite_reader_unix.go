//go:build unix

package backends

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

func tryReadLock(file *os.File) (locked bool, err error) {
	err = unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: sharedLockOffset, Len: sharedLockSize})
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return false, nil
	}
	return err == nil, err
}
