package main

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// In a container dmutex may be process 1, which adopts all orphans, and gets only the signals
// that it handles.
func TestRunAsProcess1ReapsOrphansAndForwardsSignals(t *testing.T) {
	t.Parallel()
	container := []string{"unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"}
	if out, err := exec.Command(container[0], append(container[1:], "true")...).CombinedOutput(); err != nil {
		t.Skipf("not checked: dmutex as process 1, since unshare says %v: %s", err, out)
	}
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "file")
	command := `exec 2>/dev/null; for i in 1 2 3 4 5; do (sleep 0.01 &); done; trap "exit 5" TERM; echo $PPID >` + file + `; while :; do sleep 0.05; done`
	args := append(append(container, dmutexPath), runArgs(backendFlags(s), "a", "--", "sh", "-c", command)...)
	p := &process{Cmd: exec.Command("/usr/bin/env", args...), t: t}
	p.Env = []string{"PATH=/usr/bin:/bin"}
	p.mustStart()
	if parent := awaitFile(t, file); parent != "1" {
		t.Fatalf("dmutex is process %s", parent)
	}
	var dmutex string
	for _, pid := range allPIDs(t) {
		if parentOf(pid) == itoa(p.Process.Pid) {
			dmutex = pid
		}
	}
	await(t, "end of all orphans", func() bool {
		var children []string
		for _, pid := range allPIDs(t) {
			if parentOf(pid) == dmutex {
				children = append(children, pid)
			}
		}
		return len(children) == 2 // the command and the guard process
	})
	signalPID(dmutex, syscall.SIGTERM)
	p.wantExit(5, "")
}
