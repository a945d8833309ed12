package etcdtest

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// start starts a server that ends with this process, even if a test panics.
func start(cmd *exec.Cmd) (exited chan struct{}, err error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		runtime.LockOSThread() // Pdeathsig kills the server when this thread ends
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait()
	}()
	return exited, <-started
}

// Freeze stops the member by SIGSTOP until thaw is called. Its connections stay open.
func (m *Member) Freeze(t testing.TB) (thaw func()) {
	t.Helper()
	process := m.process
	if err := process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	// Wait until the process has stopped. It keeps answering until one of its threads has received
	// the signal.
	for {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", process.Pid))
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(status), "State:\tT") {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return func() { _ = process.Signal(syscall.SIGCONT) }
}
