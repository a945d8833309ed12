//go:build unix

package job

import (
	"os"
	"os/signal"
	"slices"
	"syscall"
)

// unforwardedSignals are the signals that concern only this process: its children, memory, terminal
// and pipes. Go uses SIGURG for itself.
var unforwardedSignals = []syscall.Signal{
	syscall.SIGCHLD, syscall.SIGURG, syscall.SIGPIPE, syscall.SIGTTIN, syscall.SIGTTOU, syscall.SIGPROF,
	syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGSYS,
	syscall.SIGKILL, syscall.SIGSTOP, 32, 33, 34, // the C library reserves 32 to 34
}

const lastSignal = 64

// Signals returns the signals to pass on to a command. It leaves out those that this process was
// told to ignore, as by nohup, so that the command ignores them too.
func Signals() []os.Signal {
	var all []os.Signal
	for s := syscall.Signal(1); s <= lastSignal; s++ {
		if !slices.Contains(unforwardedSignals, s) && !signal.Ignored(s) {
			all = append(all, s)
		}
	}
	return all
}

// Continues reports whether s is the signal that continues a stopped process.
func Continues(s os.Signal) bool { return s == syscall.SIGCONT }

// OutlivePipes keeps SIGPIPE from ending this process. SIGPIPE still ends the commands that this
// process starts.
func OutlivePipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }
