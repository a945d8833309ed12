//go:build unix

package job

import (
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Job is a running command and the processes that it starts. Its methods must be called from one
// goroutine. The methods that send signals return the processes that this user may not signal.
//
// The job and dmutex are always in different process groups. So a signal for a group reaches the
// job only once, and the terminal never stops dmutex alone. Usually the job gets a new group, and
// that group gets the terminal.
//
// But only one group can have the terminal, and other programs in dmutex's original group, such as
// a pager, may need it. In that case the job stays in the original group, and dmutex moves to the
// guard's group. If the command later creates its own group, the terminal's signals no longer reach
// the command, so dmutex moves back to the original group.
type Job struct {
	// Ended receives the end of the command, once. Other processes of the job may still run.
	Ended <-chan End

	// Stopped receives each signal that has stopped the command. See Suspends.
	Stopped <-chan syscall.Signal

	// Moved is closed if the command leaves a shared process group for its own, as timeout(1) does.
	// The caller then calls Follow.
	Moved <-chan struct{}

	tree          processTree
	group         int // the process group of the command
	originalGroup int // the process group in which this process was started

	// relaysSignals means that originalGroup keeps the terminal, and this process forwards the
	// terminal's signals.
	relaysSignals bool

	tty   *terminal
	guard *guard

	// Resume resets these.
	// resumedByFg is true if the command stopped while in the shared process group. The shell's fg
	// resumes that whole group, including the command.
	resumedByFg bool

	stoppedPIDs []int // the processes that dmutex has stopped, or that fg has not continued

	deadline time.Duration // the deadline that was last sent to the guard

	gotSIGTERM map[processID]bool // the processes that have had a SIGTERM from dmutex
}

// afterFork is a hook for tests. Start calls it after starting the command, and before sending the
// command's PID to the guard.
var afterFork = func() {}

// Start runs a command with this process's stdin, stdout and stderr. A guard (watchdog) process
// kills the job at the time until, unless KillAt changes that time. The error is a *NotRun.
func Start(path string, args, env []string, until time.Time) (*Job, error) {
	// Catch these signals for now, and ignore them only once the command has started, since it
	// would inherit ignored signals.
	for _, s := range []os.Signal{syscall.SIGTTIN, syscall.SIGTTOU} {
		if !signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	j := &Job{tree: processTree{Parent: os.Getpid(), Foreign: inheritedChildren()}, originalGroup: unix.Getpgrp(), tty: openTerminal()}
	j.gotSIGTERM = make(map[processID]bool)
	adoptOrphans()
	share := j.tty != nil && othersMayNeedTerminal() && canListProcesses()
	if j.guard = startGuard(share); j.guard != nil {
		j.tree.Foreign = append(j.tree.Foreign, j.guard.pid)
	} else {
		share = false
	}
	if share {
		j.tree.Shared = j.originalGroup
	}
	// Tag the job's processes with an environment variable. Its name includes the PID, so that it
	// does not overwrite an outer dmutex's variable.
	j.tree.Mark = fmt.Sprintf("DMUTEX_JOB_%d=%d", os.Getpid(), monotonicNow())
	env = append(slices.Clip(env), j.tree.Mark)
	// Arm the guard process before forking, since dmutex may be killed or stopped before it can
	// send the command's PID to the guard.
	j.tree.Starting = true
	j.KillAt(until)
	attr := &syscall.ProcAttr{Env: env, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: !share}}
	if !share && j.tty.inForeground() {
		attr.Sys.Foreground, attr.Sys.Ctty = true, int(j.tty.file.Fd())
	}
	pid, err := syscall.ForkExec(path, args, attr)
	signal.Ignore(syscall.SIGTTIN, syscall.SIGTTOU)
	if err != nil {
		if attr.Sys.Foreground {
			j.tty.giveTo(j.originalGroup)
		}
		j.guard.send(guardMessage{})
		return nil, startError(args[0], err)
	}
	afterFork()
	j.tree.Starting, j.tree.Command, j.group = false, pid, j.originalGroup
	if !share {
		j.tree.Group, j.group = pid, pid
	}
	j.guard.send(guardMessage{Tree: &j.tree, Deadline: j.deadline})
	j.leaveSharedGroup()
	ended, stopped := make(chan End, 1), make(chan syscall.Signal, 1)
	j.Ended, j.Stopped = ended, stopped
	go reapChildren(pid, ended, stopped)
	if share {
		moved := make(chan struct{})
		j.Moved = moved
		go watchForNewProcessGroup(pid, moved)
	}
	return j, nil
}

// watchForNewProcessGroup closes moved when pid becomes the leader of its own process group. It
// polls, since no signal reports a change of group. It polls fastest at first, since most programs
// that create a group do so right after they start.
func watchForNewProcessGroup(pid int, moved chan<- struct{}) {
	for wait := time.Millisecond; ; wait = min(wait+wait/2, 250*time.Millisecond) {
		time.Sleep(wait)
		if group, err := syscall.Getpgid(pid); err != nil {
			return
		} else if group == pid {
			close(moved)
			return
		}
	}
}

// Follow makes the terminal's signals reach the command again after it has moved to its own process
// group. Call it when Moved is closed.
func (j *Job) Follow() {
	if j.tree.Command == 0 {
		return
	}
	j.joinSharedGroup()
	j.tree.Group, j.group = j.tree.Command, j.tree.Command
	// In a pipeline, leave the terminal with the shared process group, since a pager may need it,
	// and relay the terminal's signals to the job. Outside a pipeline, give the terminal to the
	// job: a script that only waits for dmutex needs no terminal.
	j.relaysSignals = inPipeline()
	if !j.relaysSignals && j.tty.inForeground() {
		j.Resume()
	}
	j.guard.send(guardMessage{Tree: &j.tree, Deadline: j.deadline})
}

func (j *Job) sharesProcessGroup() bool { return j.group == j.originalGroup }

func (j *Job) leaveSharedGroup() {
	if j.sharesProcessGroup() && j.tree.Command != 0 {
		// Join the guard's process group. If that fails because the guard is gone, this process
		// stays in the job's group, and the job gets some signals twice.
		_ = syscall.Setpgid(0, j.guard.pid)
	}
}

func (j *Job) joinSharedGroup() {
	if j.sharesProcessGroup() {
		_ = syscall.Setpgid(0, j.originalGroup) // fails if the process group is empty
	}
}

// reapChildren waits for all children, including adopted orphans, and reports when the command
// stops or ends.
func reapChildren(pid int, ended chan<- End, stopped chan<- syscall.Signal) {
	for {
		var status syscall.WaitStatus
		got, err := waitChild(pid, &status)
		switch {
		case err == syscall.EINTR:
		case err != nil:
			return // no child is left
		case got != pid:
		case status.Stopped():
			stopped <- status.StopSignal()
		case status.Signaled():
			ended <- End{Code: 128 + int(status.Signal()), Signal: status.Signal()}
			pid = 0
		default:
			ended <- End{Code: status.ExitStatus()}
			pid = 0
		}
	}
}

// CommandEnded must be called after receiving from Ended. From then on, Ctrl-C reaches this
// process.
func (j *Job) CommandEnded() {
	j.tree.Command = 0
	j.joinSharedGroup()
	if !j.sharesProcessGroup() {
		j.tty.takeFrom(j.group)
	}
}

// Signal sends s to the processes of the job that are in the command's process group.
func (j *Job) Signal(s os.Signal) (denied []Process) {
	n, ok := s.(syscall.Signal)
	if !ok {
		return nil
	}
	group := slices.DeleteFunc(j.tree.scan(), j.outsideGroup)
	if n == syscall.SIGTSTP {
		return j.stopProcesses(group, n)
	}
	denied = j.tree.sendSignal(group, n)
	if n == syscall.SIGTERM {
		j.recordSIGTERM(group, denied)
	}
	return denied
}

// outsideGroup reports whether p is neither the command nor in the command's process group.
func (j *Job) outsideGroup(p process) bool { return p.group != j.group && p.PID != j.tree.Command }

// Stop asks the processes of the job to end. Many programs give up their clean-up at a second
// signal, so SIGTERM follows this rule:
//
//   - When the command has ended, Stop does not repeat SIGTERM to a process group that is still
//     busy with one.
//   - The approaching end of the lock warns the whole job, except a group that the first point
//     spares.
//   - Signal passes on every signal of the operator, also a second one.
//   - Nothing outlives the lock: Kill and the guard spare no group. Never killing a job too late
//     comes before all of the above.
func (j *Job) Stop() (denied []Process) {
	all := j.tree.scan()
	spared := j.sparedGroups(all)
	targets := slices.DeleteFunc(slices.Clone(all), func(p process) bool { return spared[p.group] })
	tree := j.tree
	if spared[tree.Group] {
		tree.Group = 0 // or sendSignal would signal this group, whatever the targets are
	}
	denied = tree.sendSignal(targets, syscall.SIGTERM)
	j.recordSIGTERM(targets, denied)
	// Also resume the processes, since a stopped process can't handle SIGTERM.
	j.tree.sendSignal(all, syscall.SIGCONT)
	return denied
}

// sparedGroups returns the process groups that Stop leaves out. A group is busy with a SIGTERM for
// as long as it has a process that got the signal.
func (j *Job) sparedGroups(all []process) map[int]bool {
	commandEnded := j.tree.Command == 0
	spared := make(map[int]bool)
	for _, p := range all {
		if commandEnded && j.gotSIGTERM[p.id()] {
			spared[p.group] = true
		}
	}
	return spared
}

// recordSIGTERM records which of the targets a SIGTERM has reached.
func (j *Job) recordSIGTERM(targets []process, denied []Process) {
	for _, p := range targets {
		if !slices.Contains(denied, p.Process) {
			j.gotSIGTERM[p.id()] = true
		}
	}
}

// Kill kills all processes of the job.
func (j *Job) Kill() (denied []Process) { return j.tree.kill() }

// KillAt has the guard kill the job at t, even if this process is stopped then. It replaces the
// time of an earlier call.
func (j *Job) KillAt(t time.Time) {
	j.deadline = monotonicNow() + time.Until(t)
	j.guard.send(guardMessage{Tree: &j.tree, Deadline: j.deadline})
}

// Alive reports whether a process of the job is left.
func (j *Job) Alive() bool {
	if !canListProcesses() {
		return syscall.Kill(-j.group, 0) != syscall.ESRCH
	}
	// Scan twice: one scan can miss a new process whose parent exits during that scan.
	for range 2 {
		if len(j.tree.scan()) > 0 {
			return true
		}
	}
	return false
}

// Suspends reports whether a signal from Stopped comes from the terminal. SIGSTOP counts only if
// the job may have sent it to itself in response to Ctrl-Z, as top or another dmutex does.
func (j *Job) Suspends(s syscall.Signal) bool {
	answersCtrlZ := func(p process) bool {
		return isGuard(p) || p.stopped && p.inStopHandler
	}
	return s != syscall.SIGSTOP || j.tty != nil && slices.ContainsFunc(j.tree.scan(), answersCtrlZ)
}

// Suspend stops the rest of the job and then this process, after the terminal has stopped the
// command with s. It returns when a shell continues this process, or at once if there is no need to
// stop. The caller then calls Resume or Kill. signals is the channel that the caller has registered
// for Signals.
func (j *Job) Suspend(s syscall.Signal, signals chan<- os.Signal) {
	if j.tty == nil || s != syscall.SIGTSTP && s != syscall.SIGSTOP && !j.relaysSignals && j.tty.foregroundGroup() == j.originalGroup {
		return // the command wanted the terminal, and can have it now
	}
	if session, err := unix.Getsid(0); err != nil || session == j.originalGroup {
		// No shell started this process group, so no shell would send it SIGCONT. Send that signal
		// here instead of suspending.
		if j.sharesProcessGroup() {
			_ = syscall.Kill(-j.originalGroup, syscall.SIGCONT)
		}
		return
	}
	j.awaitNestedDmutexStop()
	// Stop the job's other process groups too: the terminal has stopped only one, and nothing
	// renews the lock from now on. Leave a nested dmutex's guard process running, since the nested
	// lock may expire first.
	j.stopProcesses(slices.DeleteFunc(j.tree.scan(), func(p process) bool { return p.group == j.group || isGuard(p) }), syscall.SIGSTOP)
	wasContinued := watchForContinue(j.tree.Command)
	defer j.recordLeftStopped(wasContinued)
	command, stopped := j.stoppedCommand()
	j.resumedByFg = j.sharesProcessGroup() && (!stopped || command.group == j.originalGroup)
	if canListProcesses() && !stopped {
		return // the command was resumed or killed in the meantime
	}
	// Ignore SIGCONT, so that it is not passed on to the job. Resume will send the job a SIGCONT,
	// and a second one could undo the user's next Ctrl-Z.
	defer ignoreSignal(syscall.SIGCONT, signals)()
	if j.sharesProcessGroup() {
		// Ignore SIGTSTP. This process is about to join the job's group, where it would get a copy
		// of each Ctrl-Z.
		defer ignoreSignal(syscall.SIGTSTP, signals)()
		j.joinSharedGroup()
		// Stop this process only if the command is still stopped. The terminal has already stopped
		// the rest of the process group, so the shell may resume the group at any moment.
		stopSelfIf(func() bool {
			_, stopped := j.stoppedCommand()
			return stopped
		})
		j.leaveSharedGroup()
	} else {
		j.tty.takeFrom(j.group)
		// Stop this process's whole group, since a shell reports a job only when all of it has
		// stopped.
		stopSelf(0)
	}
}

// recordLeftStopped records what is still stopped in the command's group if this process was
// continued without fg, so that Resume continues it. The terminal alone does not rule out fg, since
// the next Ctrl-Z may already have given it back to the shell.
func (j *Job) recordLeftStopped(wasContinued func() bool) {
	if !j.resumedByFg || j.HasTerminal() {
		return
	}
	continued := wasContinued() // ask first, or a SIGCONT during the scan would look like a new stop
	left := slices.DeleteFunc(j.tree.scan(), func(p process) bool { return !p.stopped || j.outsideGroup(p) })
	commandStopped := slices.ContainsFunc(left, func(p process) bool { return p.PID == j.tree.Command })
	if commandStopped && continued {
		return // this is a new stop, which must not be undone
	}
	for _, p := range left {
		j.stoppedPIDs = append(j.stoppedPIDs, p.PID)
	}
}

// stoppedCommand returns the command's process, if that is stopped.
func (j *Job) stoppedCommand() (process, bool) {
	for _, p := range j.tree.scan() {
		if p.PID == j.tree.Command && p.stopped {
			return p, true
		}
	}
	return process{}, false
}

// ignoreSignal discards the signal s until restore is called. After restore, s is delivered to c.
func ignoreSignal(s os.Signal, c chan<- os.Signal) (restore func()) {
	if signal.Ignored(s) {
		return func() {}
	}
	signal.Ignore(s)
	return func() {
		signal.Ignore(s) // discards a signal that is pending because a thread had blocked it
		signal.Notify(c, s)
	}
}

// stopSelf stops this process or its group, and returns when the process is continued. whom is the
// PID argument of kill(2).
func stopSelf(whom int) {
	_ = syscall.Kill(whom, syscall.SIGSTOP)
	awaitSignalDelivery()
}

// stopProcesses sends the stop signal s, and records which processes were running, so that Resume
// can continue them.
func (j *Job) stopProcesses(all []process, s syscall.Signal) (denied []Process) {
	for _, p := range all {
		if !p.stopped {
			j.stoppedPIDs = append(j.stoppedPIDs, p.PID)
		}
	}
	return j.tree.sendSignal(all, s)
}

// awaitNestedDmutexStop gives each dmutex within the job time to stop itself. That matters on
// systems where stopSelfIf is not atomic. If this process stopped a nested dmutex that was about to
// stop itself, that dmutex could stop a second time after fg. The wait is limited, since a dmutex
// never stops itself if the terminal's signal has not reached it.
func (j *Job) awaitNestedDmutexStop() {
	for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		all := j.tree.scan()
		if !slices.ContainsFunc(all, func(g process) bool {
			return isGuard(g) && slices.ContainsFunc(all, func(p process) bool { return p.PID == g.parent && !p.stopped })
		}) {
			return
		}
	}
}

// Resume sends SIGCONT to the command's process group and to the processes that dmutex has stopped.
// If dmutex has the terminal, Resume gives the terminal to the job.
//
// Resume skips the processes that get their SIGCONT from fg or from a nested dmutex, because the
// user may have typed Ctrl-Z again after that SIGCONT. A second SIGCONT would then resume only a
// part of the pipeline, and the shell would hang.
func (j *Job) Resume() {
	// Scan before handing over the terminal. Otherwise the SIGCONT below would discard a Ctrl-Z
	// typed during the scan.
	stopped := slices.DeleteFunc(j.tree.scan(), func(p process) bool {
		return !slices.Contains(j.stoppedPIDs, p.PID) && (j.resumedByFg || j.outsideGroup(p))
	})
	if !j.sharesProcessGroup() && !j.relaysSignals && j.tree.Command != 0 && j.tty.inForeground() {
		j.tty.giveTo(j.group)
	}
	j.tree.sendSignal(stopped, syscall.SIGCONT)
	j.resumedByFg, j.stoppedPIDs = false, nil
}

// HasTerminal reports whether the terminal's input goes to the command.
func (j *Job) HasTerminal() bool { return j.tty.foregroundGroup() == j.group }

// Relays reports whether the terminal's input goes to this process, which forwards the signals to
// the command.
func (j *Job) Relays() bool { return j.relaysSignals && j.tty.inForeground() }

// Leave tells the guard process to exit without killing anything, so that the command's background
// processes keep running.
func (j *Job) Leave() { j.guard.send(guardMessage{}) }

// Interrupt ends this process with SIGINT, after Ctrl-C has ended the command. A plain exit would
// not end a script that called dmutex: the script ends only if it gets SIGINT itself and also sees
// dmutex die of SIGINT.
func (j *Job) Interrupt() {
	if j.sharesProcessGroup() || j.relaysSignals {
		// Interrupt only this process: the terminal has already sent SIGINT to the rest of the
		// group.
		Interrupt()
		return
	}
	dieOfSIGINT(0)
}

// Interrupt ends this process with SIGINT.
func Interrupt() { dieOfSIGINT(os.Getpid()) }

func dieOfSIGINT(pid int) {
	signal.Reset(syscall.SIGINT)
	_ = syscall.Kill(pid, syscall.SIGINT)
	awaitSignalDelivery()
	// Don't return yet: another thread may have received the signal, and be about to end the
	// process.
	time.Sleep(time.Second)
}
