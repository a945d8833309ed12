package sqltest

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// nobodyID is the user and group under which PostgreSQL and PgBouncer run if the tests run as root.
// Both servers refuse to run as root.
const nobodyID = 65534

func chownToNobody(dir string) error {
	if os.Getuid() != 0 {
		return nil
	}
	return os.Chown(dir, nobodyID, nobodyID)
}

func unprivilegedCommand(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	if os.Getuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobodyID, Gid: nobodyID}}
	}
	return cmd
}

// start starts a server that ends with this process, even if a test panics.
func start(cmd *exec.Cmd) (exited chan struct{}, err error) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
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
