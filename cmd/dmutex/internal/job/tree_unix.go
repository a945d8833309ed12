//go:build unix

package job

import (
	"os"
	"slices"
	"syscall"
)

// process is a row of the system's process table.
type process struct {
	Process
	parent, group int
	started       int64 // the start time, to detect a reused PID
	stopped       bool

	// inStopHandler is true if the process is running its handler for SIGTSTP, SIGTTIN or SIGTTOU.
	// It is set only on Linux.
	inStopHandler bool
}

// processID identifies a process, even if its PID is reused.
type processID struct {
	pid     int
	started int64
}

func (p process) id() processID { return processID{p.PID, p.started} }

// processTree finds the processes of a job: the command, its process group, and all their
// descendants. The exported fields are sent to the guard.
type processTree struct {
	// Command is the command's PID. It is zero once the command has ended, since the PID may then
	// be reused.
	Command int

	Group  int // the job's process group; zero if it shares one with other programs
	Parent int // the PID of dmutex, whose children belong to the job

	// Foreign lists the children of Parent that are not part of the job: the guard, and children
	// that dmutex inherited through exec.
	Foreign []int

	// Shared is the process group that the job shares with other programs, if any. Starting is set
	// while the command's PID is not known yet. Mark is an environment entry that identifies the
	// job's processes. It distinguishes the job's orphans from the other programs in Shared. While
	// Starting is set, every process with Mark belongs to the job, whatever its group.
	Shared   int
	Starting bool
	Mark     string

	// known maps the PIDs from the last scan to their start times. scan uses it to find orphans
	// that nobody adopts.
	known map[int]int64
}

// scan returns the processes of the job that have not ended.
func (t *processTree) scan() (found []process) {
	children := make(map[int][]process)
	for _, p := range listProcesses() {
		started, known := t.known[p.PID]
		switch {
		case p.PID == t.Command,
			t.Group != 0 && p.group == t.Group,
			t.Parent != 0 && p.parent == t.Parent && !slices.Contains(t.Foreign, p.PID),
			known && started == p.started,
			(t.Starting || t.Shared != 0 && p.group == t.Shared) && slices.Contains(environmentOf(p.PID), t.Mark):
			found = append(found, p)
		default:
			children[p.parent] = append(children[p.parent], p)
		}
	}
	t.known = make(map[int]int64)
	for i := 0; i < len(found); i++ {
		t.known[found[i].PID] = found[i].started
		found = append(found, children[found[i].PID]...)
	}
	// Check for the command directly, since the process table can be unavailable, or hide other
	// users' processes.
	if _, listed := t.known[t.Command]; !listed && t.Command != 0 && syscall.Kill(t.Command, 0) == syscall.EPERM {
		// The command's state is unknown, so let Suspend assume that it is stopped.
		found = append(found, process{Process: Process{PID: t.Command}, group: t.Group, stopped: true})
	}
	return found
}

// sendSignal sends s once to each of the processes, and to the job's own process group. It returns
// the processes that this user may not signal.
func (t *processTree) sendSignal(to []process, s syscall.Signal) (denied []Process) {
	if t.Group != 0 {
		// Signalling a group succeeds if any one member gets the signal. So the loop below checks
		// the permission for each member separately.
		_ = syscall.Kill(-t.Group, s)
	}
	for _, p := range to {
		own := s
		if t.Group != 0 && p.group == t.Group {
			own = 0
		}
		if syscall.Kill(p.PID, own) == syscall.EPERM {
			denied = append(denied, p.Process)
		}
	}
	return denied
}

// freeze stops all processes of the job, and returns them. It scans until no new ones appear, since
// a process can start another before it stops.
func (t *processTree) freeze() (all []process) {
	t.sendSignal(nil, syscall.SIGSTOP)
	stopped := make(map[int]bool)
	// Limit the rounds, since a process that can't be stopped may keep starting others.
	for range 10 {
		all = t.scan()
		fresh := slices.DeleteFunc(slices.Clone(all), func(p process) bool { return stopped[p.PID] })
		if len(fresh) == 0 {
			break
		}
		t.sendSignal(fresh, syscall.SIGSTOP)
		for _, p := range fresh {
			stopped[p.PID] = true
		}
	}
	return all
}

// kill kills all processes of the job. It freezes them first, since a scan can't find children
// through a parent that is dead.
func (t *processTree) kill() (denied []Process) { return t.sendSignal(t.freeze(), syscall.SIGKILL) }

// inheritedChildren returns the children that this process had before it became dmutex, such as the
// tee in "exec dmutex ... > >(tee log)".
func inheritedChildren() (pids []int) {
	if _, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); err == syscall.ECHILD {
		return nil
	}
	for _, p := range listProcesses() {
		if p.parent == os.Getpid() {
			pids = append(pids, p.PID)
		}
	}
	return pids
}
