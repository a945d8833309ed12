package job

import (
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// stopSelfIf stops this process if needed() returns true, and returns when the process is resumed.
// The caller must be ignoring SIGTSTP.
//
// A SIGCONT that arrives after the call of needed() cancels the stop, however late this process is
// scheduled. To achieve that, stopSelfIf blocks the stop signal, sends it, and only then calls
// needed(). The signal stays pending, and a SIGCONT discards pending stop signals. The signal is
// SIGTSTP, since SIGSTOP can't be blocked.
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

	// Ignore errors below, since these calls can't fail with valid arguments.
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

// swapSigaction sets the action of a signal, and returns the previous action. It uses a raw system
// call, since package signal can't restore the default action of SIGTSTP. swapSigaction fails on
// MIPS, whose signal sets are larger.
func swapSigaction(s unix.Signal, next sigaction) (previous sigaction, err error) {
	const setSize = 8
	_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s),
		uintptr(unsafe.Pointer(&next)), uintptr(unsafe.Pointer(&previous)), setSize, 0, 0)
	if errno != 0 {
		return sigaction{}, errno
	}
	return previous, nil
}
