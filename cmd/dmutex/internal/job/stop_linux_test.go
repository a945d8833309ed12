package job

import (
	"os"
	"os/signal"
	"syscall"
	"testing"
)

var stopCases = map[string]struct {
	needed func() bool
	stops  int
}{
	"needed":     {needed: func() bool { return true }, stops: 1},
	"not needed": {needed: func() bool { return false }, stops: 0},
	"continued during the check": {needed: func() bool {
		_ = syscall.Kill(os.Getpid(), syscall.SIGCONT)
		return true
	}, stops: 0},
	"stopped by an outer dmutex during the check": {needed: func() bool {
		stopSelf(os.Getpid())
		return true
	}, stops: 1},
}

func runSelfStoppingChild(name string) {
	signal.Ignore(syscall.SIGTSTP, syscall.SIGCONT)
	stopSelfIf(stopCases[name].needed)
	_ = syscall.Kill(os.Getpid(), syscall.SIGTSTP) // SIGTSTP must be ignored again by now
	awaitSignalDelivery()
}

func TestProcessDoesNotStopItselfAfterItWasContinued(t *testing.T) {
	for name, c := range stopCases {
		t.Run(name, func(t *testing.T) {
			// Use a new process group: the test's own group may be orphaned, and then SIGTSTP has
			// no effect.
			pid, err := syscall.ForkExec("/proc/self/exe", []string{"stopper", name}, &syscall.ProcAttr{
				Env:   []string{"GORACE=atexit_sleep_ms=0"},
				Files: []uintptr{0, 1, 2},
				Sys:   &syscall.SysProcAttr{Setpgid: true},
			})
			if err != nil {
				t.Fatal(err)
			}
			if got := continueUntilExit(t, pid); got != c.stops {
				t.Errorf("got %d stops, want %d", got, c.stops)
			}
		})
	}
}

// continueUntilExit continues a child whenever it stops, and returns how often it did.
func continueUntilExit(t *testing.T, pid int) (stops int) {
	for {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(pid, &status, syscall.WUNTRACED, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil:
			t.Fatal(err)
		case status.Stopped():
			stops++
			_ = syscall.Kill(pid, syscall.SIGCONT)
		case status.ExitStatus() != 0:
			t.Fatalf("the child has ended with the status %#x", status)
		default:
			return stops
		}
	}
}
