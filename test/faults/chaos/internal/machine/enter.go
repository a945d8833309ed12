// Package machine gives a process its own monotonic clock, and suspends it like a laptop: the
// monotonic clock stops, while the wall clock and CLOCK_BOOTTIME keep running. A time namespace
// can't do that, since its offsets are fixed once it has a process. The package needs Linux 5.14 or
// newer, and the right to trace the process.
package machine

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// vdsoClockgettimeSym is the function through which Go reads clocks without a system call. The
// runtime exposes it to packages that replace its clock.
//
//go:linkname vdsoClockgettimeSym runtime.vdsoClockgettimeSym
var vdsoClockgettimeSym uintptr

// Enter redirects this process's readings of the monotonic clock to another process, which must
// call Adopt. Until Adopt is called, every clock reading blocks. Any goroutine may block, since the
// scheduler reads the clock too. So the caller can't notify the other process that Enter has
// finished.
func Enter() error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const (
		// These are offsets in struct seccomp_data: the system call's number, and the lower half of
		// its first argument on a little-endian machine.
		number, clock = 0, 16
		load          = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		equal         = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		answer        = unix.BPF_RET | unix.BPF_K
	)
	filter := []unix.SockFilter{
		{Code: load, K: number},
		{Code: equal, K: unix.SYS_CLOCK_GETTIME, Jf: 3},
		{Code: load, K: clock},
		{Code: equal, K: unix.CLOCK_MONOTONIC, Jf: 1},
		{Code: answer, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	const everyThread = unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	vdsoClockgettimeSym = 0
	_, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|everyThread, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}
