package job

import (
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Kubernetes' exec plugins and AWS's credential_process are run again whenever their credentials
// expire.
func TestReaperLeavesCredentialHelpersAlone(t *testing.T) {
	command := exec.Command("sleep", "600")
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	defer func(usual time.Duration) { helperReapDelay = usual }(helperReapDelay)
	helperReapDelay = time.Minute // a loaded machine may stall a helper's goroutine for longer than usual
	ended := make(chan End, 1)
	var reaper sync.WaitGroup
	reaper.Go(func() { reapChildren(command.Process.Pid, ended, nil) })
	defer reaper.Wait() // otherwise the reaper would reap the children of later tests
	for i := range 40 {
		if err := exec.Command("true").Run(); err != nil {
			t.Errorf("helper %d: %v", i, err)
			break
		}
	}
	if err := command.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if end := <-ended; end.Signal != syscall.SIGKILL {
		t.Errorf("got %+v, want the end of the command by SIGKILL", end)
	}
}
