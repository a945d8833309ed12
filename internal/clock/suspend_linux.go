package clock

import (
	"syscall"
	"time"
	"unsafe"
)

const (
	clockMonotonic = 1
	clockBoottime  = 7
)

// suspendedSinceBoot returns CLOCK_BOOTTIME − CLOCK_MONOTONIC: the time that the machine has been
// suspended since it was booted (clock_gettime(2)).
//
// A thread may be preempted between two readings. So each try reads the boot clock between two
// readings of the monotonic clock, and the try in which those two are closest is used.
func suspendedSinceBoot(time.Duration) time.Duration {
	var best time.Duration
	for try, narrow := 0, time.Duration(0); try < 10; try++ {
		before := kernelClock(clockMonotonic)
		boot := kernelClock(clockBoottime)
		width := kernelClock(clockMonotonic) - before
		if try == 0 || width < narrow {
			best, narrow = boot-before-width/2, width
		}
		if narrow < minSuspension/4 {
			break
		}
	}
	return best
}

// kernelClock reads a clock of the kernel. The call can't fail for clockMonotonic or clockBoottime.
func kernelClock(id uintptr) time.Duration {
	var t syscall.Timespec
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano())
}
