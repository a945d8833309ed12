package job

import (
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Kubernetes' exec plugins and AWS's credential_process run as children of dmutex whenever
// credentials expire. reapChildren must not steal their exit status.
func TestReaperLeavesCredentialHelpersAlone(t *testing.T) {
	command := exec.Command("sleep", "600")
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	defer func(usual time.Duration) { helperReapDelay = usual }(helperReapDelay)
	// Raise the delay, since a loaded machine may stall the goroutine that waits for a helper for
	// longer than the default.
	helperReapDelay = time.Minute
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
