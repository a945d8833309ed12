package contest

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

// preciseTimer sleeps for fractions of a millisecond. Go's timers round those up in an idle
// process, and nanosleep would keep other goroutines from running.
type preciseTimer struct {
	*os.File
	fd uintptr
}

func newPreciseTimer() (preciseTimer, error) {
	const monotonic = 1
	fd, _, errno := syscall.RawSyscall(syscall.SYS_TIMERFD_CREATE, monotonic, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errno != 0 {
		return preciseTimer{}, errno
	}
	return preciseTimer{os.NewFile(fd, "timerfd"), fd}, nil
}

func (a preciseTimer) sleep(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	once := [2]syscall.Timespec{1: syscall.NsecToTimespec(int64(d))}
	if _, _, errno := syscall.RawSyscall6(syscall.SYS_TIMERFD_SETTIME, a.fd, 0, uintptr(unsafe.Pointer(&once)), 0, 0, 0); errno != 0 {
		return errno
	}
	var expirations [8]byte
	_, err := a.Read(expirations[:])
	return err
}
