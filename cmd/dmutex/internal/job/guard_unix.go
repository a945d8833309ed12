//go:build unix

package job

import (
	"bufio"
	"encoding/json"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// guardArg is the argument that makes dmutex run as a guard, the watchdog process of a job. No
// dmutex command has this name.
const guardArg = "(guard)"

// guard is a second process, which kills the job when dmutex can't: because dmutex was killed, or
// is still stopped when the lock ends. A nil guard does nothing.
type guard struct {
	pid  int
	pipe *os.File // carries messages to the guard; EOF means that dmutex has ended
}

// guardMessage tells the guard process which job to kill, and when. It is sent as a line on the
// guard's pipe, and replaces all earlier messages.
type guardMessage struct {
	Tree     *processTree  // nil: the job has ended, and the guard exits
	Deadline time.Duration // a time from monotonicNow; zero if there is none yet
}

// monotonicNow reads a clock that all processes of the machine share, and that nobody can set.
func monotonicNow() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // fails only for an unknown clock
	return time.Duration(now.Nano())
}

// startGuard starts a guard in its own process group, where the terminal's signals don't reach it.
// If sameSession is set, the guard stays in this process's session, so that this process can join
// the guard's group. startGuard returns nil if no guard can be started.
func startGuard(sameSession bool) *guard {
	self, err := os.Executable()
	if runtime.GOOS == "linux" {
		// /proc/self/exe names the running binary, even if another version has been installed since
		// this process started.
		self, err = "/proc/self/exe", nil
	}
	if err != nil {
		return nil
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil
	}
	defer null.Close()
	r, w, err := os.Pipe()
	if err != nil {
		return nil
	}
	defer r.Close()
	pid, err := syscall.ForkExec(self, []string{"dmutex", guardArg}, &syscall.ProcAttr{
		Env:   os.Environ(),
		Files: []uintptr{r.Fd(), null.Fd(), null.Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: !sameSession, Setpgid: sameSession},
	})
	if err != nil {
		w.Close()
		return nil
	}
	return &guard{pid, w}
}

// send writes a message to the guard process. It drops the message if the pipe is full, since a
// stopped guard must not block the supervision of the job. It uses no write deadline, since the
// deadline could expire before the write if this process is paused.
func (g *guard) send(o guardMessage) {
	if g == nil {
		return
	}
	line, _ := json.Marshal(o) // can't fail: the message has only numbers and strings
	if pipe, err := g.pipe.SyscallConn(); err == nil {
		_ = pipe.Control(func(fd uintptr) {
			_ = unix.SetNonblock(int(fd), true)
			_, _ = unix.Write(int(fd), append(line, '\n'))
		})
	}
}

// Guard reports whether args start this process as a guard: a watchdog that kills the job if dmutex
// can't. If so, Guard runs the watchdog to completion before it returns.
func Guard(args []string) bool {
	if len(args) != 2 || args[1] != guardArg {
		return false
	}
	// Ignore signals, so that the guard survives if a service manager or pkill signals every dmutex
	// process.
	signal.Ignore(Signals()...)
	signal.Ignore(syscall.SIGTTIN, syscall.SIGTTOU)
	var last guardMessage
	for orders := bufio.NewReader(os.Stdin); ; {
		if last.Deadline != 0 && orders.Buffered() == 0 && !stdinReadableBefore(last.Deadline) {
			last.Tree.kill()
			// While the job is starting, repeat the kill. A delayed dmutex may still start the
			// command, and then be suspended before it can send the command's PID to the guard.
			for last.Tree.Starting && !stdinReadableBefore(monotonicNow()+scanInterval) {
				last.Tree.kill()
			}
		}
		line, err := orders.ReadBytes('\n')
		if err != nil {
			if last.Tree != nil {
				last.Tree.Parent = 0
				last.Tree.kill()
				// If the job was still starting, repeat the kill several times. A scan recognizes a
				// starting job only by an environment variable, and misses a process in the middle
				// of an exec, which shows no environment.
				for wait := 10 * time.Millisecond; last.Tree.Starting && wait < time.Second; wait *= 2 {
					time.Sleep(wait)
					last.Tree.kill()
				}
			}
			return true
		}
		// Decode into the existing tree, so that it remembers the processes from earlier scans.
		if json.Unmarshal(line, &last) != nil || last.Tree == nil {
			return true
		}
		for wait := firstScanDelay; monotonicNow() < last.Deadline && orders.Buffered() == 0 && !stdinReadableBefore(min(last.Deadline, monotonicNow()+wait)); wait = scanInterval {
			// Record the job's processes now. Once dmutex is dead, the orphans that it adopted
			// can't be recognized.
			last.Tree.scan()
			if last.Tree.Group != 0 {
				break
			}
		}
	}
}

// firstScanDelay is how long the guard process waits after a message before it scans for the job's
// processes. Short jobs thus need no scan.
const firstScanDelay = 200 * time.Millisecond

// scanInterval is the time between further scans of a job that has no process group of its own.
// These scans find orphans that have dropped the job's own variable from their environment.
const scanInterval = 500 * time.Millisecond

// isGuard reports whether p is the guard of a dmutex.
func isGuard(p process) bool { return slices.Equal(argumentsOf(p.PID), []string{"dmutex", guardArg}) }

// stdinReadableBefore reports whether standard input becomes readable before the deadline. If this
// process is not scheduled until after the deadline, it still reports true for input that is
// waiting then.
func stdinReadableBefore(deadline time.Duration) bool {
	for {
		left := min(max(deadline-monotonicNow(), 0), time.Minute)
		n, err := unix.Poll([]unix.PollFd{{Fd: 0, Events: unix.POLLIN}}, int(left.Milliseconds())+1)
		if n > 0 || err == nil && left == 0 {
			return n > 0
		}
	}
}
