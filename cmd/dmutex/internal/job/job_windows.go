package job

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Job is a running command and the processes that it starts, held in a Windows job object. Its
// methods must be called from one goroutine.
//
// The only signal that can be sent is Ctrl-Break, and it reaches only programs on the same console.
type Job struct {
	Ended   <-chan End
	Stopped <-chan syscall.Signal // never receives a value

	// Moved is never closed: Windows has no process groups that share a terminal.
	Moved <-chan struct{}

	object windows.Handle
	group  uint32
}

// Start starts a command with this process's stdin, stdout and stderr. Any error is a *NotRun.
func Start(path string, args, env []string, _ time.Time) (*Job, error) {
	object, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, startError(args[0], err)
	}
	j := &Job{object: object}
	j.diesWithParent(true)
	p, err := os.StartProcess(path, args, &os.ProcAttr{
		Env:   env,
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr},
		Sys:   &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP},
	})
	if err != nil {
		return nil, startError(args[0], err)
	}
	j.group = uint32(p.Pid)
	if err := j.add(); err != nil {
		_ = p.Kill()
		return nil, startError(args[0], err)
	}
	ended := make(chan End, 1)
	j.Ended = ended
	go func() {
		state, err := p.Wait()
		if err != nil {
			ended <- End{Code: 1}
			return
		}
		ended <- End{Code: state.ExitCode()}
	}()
	return j, nil
}

func (j *Job) add() error {
	process, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE, false, j.group)
	if err != nil {
		return err
	}
	defer windows.CloseHandle(process)
	return windows.AssignProcessToJobObject(j.object, process)
}

// diesWithParent sets whether the job is killed when this process ends.
func (j *Job) diesWithParent(yes bool) {
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	if yes {
		limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	}
	_, _ = windows.SetInformationJobObject(j.object, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
}

// Signal sends Ctrl-Break.
func (j *Job) Signal(os.Signal) (denied []Process) {
	_ = windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, j.group)
	return nil
}

// Stop asks the job to end.
func (j *Job) Stop() (denied []Process) { return j.Signal(nil) }

// Kill ends the job.
func (j *Job) Kill() (denied []Process) {
	if windows.TerminateJobObject(j.object, 128+uint32(syscall.SIGKILL)) != nil {
		return []Process{{PID: int(j.group)}}
	}
	return nil
}

// KillAt does nothing: Windows has no guard process to kill the job at a deadline.
func (j *Job) KillAt(time.Time) {}

// CommandEnded does nothing.
func (j *Job) CommandEnded() {}

// Alive reports whether a process of the job is left.
func (j *Job) Alive() bool {
	var count struct { // JOBOBJECT_BASIC_ACCOUNTING_INFORMATION
		times                          [4]int64
		faults, total, active, stopped uint32
	}
	err := windows.QueryInformationJobObject(j.object, windows.JobObjectBasicAccountingInformation,
		uintptr(unsafe.Pointer(&count)), uint32(unsafe.Sizeof(count)), nil)
	return err == nil && count.active > 0
}

// Suspend does nothing: a console does not stop programs.
func (j *Job) Suspend(syscall.Signal, chan<- os.Signal) {}

// Resume does nothing.
func (j *Job) Resume() {}

// Suspends reports false.
func (j *Job) Suspends(syscall.Signal) bool { return false }

// Follow does nothing.
func (j *Job) Follow() {}

// Relays reports false.
func (j *Job) Relays() bool { return false }

// HasTerminal returns false: all programs on a console get what is typed.
func (j *Job) HasTerminal() bool { return false }

// Interrupt does nothing, since Windows already sends Ctrl-C to all programs on the console.
func Interrupt() {}

// Interrupt does nothing, since Windows already sends Ctrl-C to all programs on the console.
func (j *Job) Interrupt() {}

// Leave lets the processes that the command has left behind live on.
func (j *Job) Leave() { j.diesWithParent(false) }

// Signals returns the signals to pass on to a command.
func Signals() []os.Signal { return []os.Signal{os.Interrupt, syscall.SIGTERM} }

// Continues returns false: Windows has no such signal.
func Continues(os.Signal) bool { return false }

// OutlivePipes does nothing: a write to a closed pipe only fails.
func OutlivePipes() {}

// Guard returns false. No guard process is needed, since Windows itself kills a job whose parent
// has ended.
func Guard([]string) bool { return false }
