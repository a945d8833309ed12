package job

import (
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// stopSelfIf stops this process if needed reports true, and returns when it is continued. The
// caller must be ignoring SIGTSTP.
//
// A SIGCONT that arrives after needed was called cancels the stop, however late this process runs.
// To achieve that, stopSelfIf sends the stop signal first, and keeps it blocked while it calls
// needed: SIGCONT discards pending stop signals. It uses SIGTSTP, since SIGSTOP can't be blocked.
func stopSelfIf(needed func() bool) {
	ignoring, err := swapSigaction(unix.SIGTSTP, sigaction{})
	if err != nil {
		if needed() {
			stopSelf(os.Getpid())
		}
		return
	}
	restore := func() { _, _ = swapSigaction(unix.SIGTSTP, ignoring) }
	defer restore()

	// None of these calls fails with valid arguments.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var stop, before unix.Sigset_t
	stop.Val[0] = 1 << (unix.SIGTSTP - 1)
	_ = unix.PthreadSigmask(unix.SIG_BLOCK, &stop, &before)
	_ = unix.Tgkill(os.Getpid(), unix.Gettid(), unix.SIGTSTP)
	if !needed() {
		restore() // discards the signal
	}
	_ = unix.PthreadSigmask(unix.SIG_UNBLOCK, &stop, nil) // the process stops here
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
}

// sigaction has room for the kernel's struct sigaction. The zero value is a signal's default
// action.
type sigaction [8]uint64

// swapSigaction sets what a signal does. Package signal can't go back to the default action of
// SIGTSTP. It fails on MIPS, which has larger sets of signals.
func swapSigaction(s unix.Signal, next sigaction) (previous sigaction, err error) {
	const setSize = 8
	_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s),
		uintptr(unsafe.Pointer(&next)), uintptr(unsafe.Pointer(&previous)), setSize, 0, 0)
	if errno != 0 {
		return sigaction{}, errno
	}
	return previous, nil
}
