// Package job runs a command, and keeps track of the processes that it starts, so that all of them
// can be stopped.
package job

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// End is how a command ended.
type End struct {
	Code   int            // the exit code, or 128 plus the signal's number
	Signal syscall.Signal // the signal that ended it, or zero
	Typed  bool           // the signal was Ctrl-C at the terminal
}

// Process is a process of a job.
type Process struct {
	PID  int
	Name string // the program's name; empty if unknown
}

func (p Process) String() string {
	if p.Name == "" {
		return fmt.Sprintf("process %d", p.PID)
	}
	return fmt.Sprintf("process %d (%s)", p.PID, p.Name)
}

// NotRun is the error of a command that could not be started.
type NotRun struct {
	Code int // a shell's exit code: 127 if there is no such command, else 126
	Err  error
}

func (e *NotRun) Error() string { return e.Err.Error() }
func (e *NotRun) Unwrap() error { return e.Err }

// Find returns the path of a command as a shell finds it, or a *NotRun.
func Find(name string) (string, error) {
	path, err := exec.LookPath(name)
	switch {
	case err == nil:
		return path, nil
	case errors.Is(err, exec.ErrDot):
		return "", &NotRun{127, fmt.Errorf("%s is in the current folder only: write ./%s", name, name)}
	case errors.Is(err, exec.ErrNotFound) && !strings.ContainsRune(name, os.PathSeparator):
		return "", &NotRun{127, fmt.Errorf("%s: not found in PATH=%s", name, os.Getenv("PATH"))}
	case errors.Is(err, fs.ErrNotExist):
		return "", &NotRun{127, fmt.Errorf("%s: there is no such file", name)}
	}
	return "", startError(name, errors.Unwrap(err))
}

func startError(name string, err error) *NotRun {
	// The command's own file exists, so ENOENT refers to its interpreter.
	if errors.Is(err, syscall.ENOENT) {
		return &NotRun{127, fmt.Errorf("%s: the interpreter that it names does not exist", name)}
	}
	if errors.Is(err, syscall.ENOEXEC) {
		return &NotRun{126, fmt.Errorf("%s: neither a program nor a script that begins with #! and an interpreter", name)}
	}
	return &NotRun{126, fmt.Errorf("%s can't be run: %w", name, err)}
}
