package redistest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// launchQueue carries commands to the one thread that starts them all.
var launchQueue = sync.OnceValue(func() chan<- func() {
	c := make(chan func())
	go func() {
		runtime.LockOSThread()
		for f := range c {
			f()
		}
	}()
	return c
})

// launch starts a command that is killed when this process ends, however it ends. Linux sends that
// SIGKILL when the thread that started the child exits, so launch uses a thread that lives as long
// as the process.
//
// Where permitted, servers get a higher priority than tests: on a busy machine a test then takes
// longer, but its server still answers in time.
func launch(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	done := make(chan error)
	launchQueue() <- func() { done <- cmd.Start() }
	err := <-done
	if err == nil {
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, -10)
	}
	return err
}

// suspend returns when the process has stopped, which sending SIGSTOP alone does not ensure.
func suspend(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return err
	}
	for range 10_000 {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return err
		}
		// The state follows the name, which is in brackets and may hold any byte.
		if i := bytes.LastIndexByte(stat, ')'); i >= 0 && bytes.HasPrefix(stat[i:], []byte(") T")) {
			return nil
		}
		time.Sleep(100 * time.Microsecond)
	}
	return errors.New("it does not stand still")
}

func resume(pid int) error { return syscall.Kill(pid, syscall.SIGCONT) }
