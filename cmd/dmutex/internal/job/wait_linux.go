package job

import (
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// helperReapDelay is how long waitChild leaves an ended helper process to be reaped by the
// goroutine that started it.
var helperReapDelay = 200 * time.Millisecond

// commandEvents counts the stops and the end of the command. waitChild counts each before it
// consumes it, so that watchForContinue finds it either here or in the kernel.
var commandEvents atomic.Int64

// waitChild waits until the command or an adopted process ends or stops, and returns its PID.
//
// Meanwhile a backend's client may start a helper process to renew its credentials. The client
// would fail if waitChild reaped that helper, so waitChild first gives the client time to reap the
// helper itself. waitChild recognizes helpers by their process group: they are in this process's
// group, and the job is not.
func waitChild(command int, status *syscall.WaitStatus) (int, error) {
	for {
		pid, err := peekChild(unix.P_ALL, 0, unix.WEXITED|unix.WSTOPPED)
		if err != nil {
			return 0, err
		}
		if pid == command {
			commandEvents.Add(1)
		}
		if group, err := unix.Getpgid(pid); err == nil && group == unix.Getpgrp() && pid != command {
			for end := time.Now().Add(helperReapDelay); time.Now().Before(end); time.Sleep(time.Millisecond) {
				if ended, _ := peekChild(unix.P_PID, pid, unix.WEXITED|unix.WNOHANG); ended != pid {
					break
				}
			}
		}
		// Use WNOHANG, so that Wait4 doesn't block if the child has been reaped or resumed since
		// peekChild saw it.
		if got, _ := syscall.Wait4(pid, status, syscall.WUNTRACED|syscall.WNOHANG, nil); got == pid {
			return pid, nil
		}
	}
}

// watchForContinue returns a function that reports whether the command has been continued since its
// last stop before this call. A new stop counts too, since it replaces the kernel's record of the
// SIGCONT.
func watchForContinue(command int) (wasContinued func() bool) {
	before := commandEvents.Load()
	return func() bool {
		pid, _ := peekChild(unix.P_PID, command, unix.WCONTINUED|unix.WSTOPPED|unix.WNOHANG)
		return pid == command || commandEvents.Load() != before
	}
}

// awaitSignalDelivery returns once a signal that this process sent to itself has been delivered.
// The kernel may have assigned the signal to a thread that is not scheduled for a long time. So
// this function blocks and unblocks a signal, which makes the current thread take all pending
// signals.
func awaitSignalDelivery() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var some, before unix.Sigset_t
	// Use SIGURG, which Go never blocks, so that blocking it really changes the signal mask.
	some.Val[0] = 1 << (unix.SIGURG - 1)
	if unix.PthreadSigmask(unix.SIG_BLOCK, &some, &before) == nil {
		_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	}
}

// peekChild calls waitid without consuming the child's state, so the child can be waited for again.
func peekChild(kind, id, options int) (pid int, err error) {
	var info unix.Siginfo
	err = unix.Waitid(kind, id, &info, options|unix.WNOWAIT, nil)
	// Read the PID through a cast. It is at the start of the union in siginfo_t, which unix.Siginfo
	// does not expose.
	child := (*struct {
		_   [3]int32
		_   [0]uintptr // the union's alignment
		pid int32
	})(unsafe.Pointer(&info))
	return int(child.pid), err
}
