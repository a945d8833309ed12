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
// If the thread is preempted between reading the two clocks, the difference is wrong. So it tries
// several times, reading the monotonic clock both before and after the boot clock, and uses the try
// that took the least time.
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
