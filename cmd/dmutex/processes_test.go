//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

func itoa(n int) string { return strconv.Itoa(n) }

func shellCommand(line string) *exec.Cmd { return exec.Command("/bin/sh", "-c", line) }

// allPIDs lists the PIDs of all processes.
func allPIDs(t *testing.T) []string {
	t.Helper()
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil || len(dirs) == 0 {
		t.Skip("not checked, for want of /proc: which processes run")
	}
	for i, dir := range dirs {
		dirs[i] = filepath.Base(dir)
	}
	return dirs
}

// procStat returns the fields of /proc/PID/stat after the name: the state, the parent, the group,
// and more. It returns nil if there is no such process.
func procStat(pid string) []string {
	text, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return nil
	}
	return strings.Fields(string(text[strings.LastIndex(string(text), ")")+1:]))
}

func parentOf(pid string) string {
	if s := procStat(pid); s != nil {
		return s[1]
	}
	return ""
}

// isAlive reports whether a process runs.
func isAlive(t *testing.T, pid string) bool {
	t.Helper()
	allPIDs(t)
	s := procStat(pid)
	return s != nil && s[0] != "Z"
}

func signalPID(pid string, s syscall.Signal) {
	if n, err := strconv.Atoi(pid); err == nil && n > 1 {
		_ = syscall.Kill(n, s) // the process may have ended already
	}
}
