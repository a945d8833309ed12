//go:build unix && !linux

package job

import (
	"syscall"
	"time"
)

// watchForContinue returns a function that always reports false. Only on Linux does it tell whether
// the command has been continued.
func watchForContinue(int) (wasContinued func() bool) { return func() bool { return false } }

// awaitSignalDelivery gives a signal that this process has sent to itself time to reach each
// thread.
func awaitSignalDelivery() { time.Sleep(10 * time.Millisecond) }

// waitChild waits until the command ends or stops, and returns its PID. It leaves other children
// alone: this system gives dmutex no orphans, and a backend's client waits for its own helpers.
func waitChild(command int, status *syscall.WaitStatus) (int, error) {
	if command == 0 {
		return 0, syscall.ECHILD
	}
	return syscall.Wait4(command, status, syscall.WUNTRACED, nil)
}
