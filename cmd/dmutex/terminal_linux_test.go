package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// terminalShell is an interactive shell on a terminal of its own, at which a test types.
type terminalShell struct {
	t      *testing.T
	pty    *os.File
	mu     sync.Mutex
	screen strings.Builder
}

func startShell(t *testing.T) *terminalShell {
	t.Helper()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("not checked: how dmutex behaves at a terminal, for want of bash")
	}
	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skip("not checked: how dmutex behaves at a terminal: ", err)
	}
	n, err := unix.IoctlGetInt(int(keys.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keys.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(bash, "--norc", "--noprofile", "-i")
	cmd.Env = []string{"PATH=" + filepath.Dir(dmutexPath) + ":/usr/bin:/bin", "PS1=ready\\n", "TERM=dumb"}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	tty.Close()
	s := &terminalShell{t: t, pty: keys}
	go func() {
		for b := make([]byte, 4096); ; {
			n, err := keys.Read(b)
			if err != nil {
				return
			}
			s.mu.Lock()
			s.screen.Write(b[:n])
			s.mu.Unlock()
		}
	}()
	t.Cleanup(func() {
		if t.Failed() {
			// Ignore errors, since ps may be missing or find nothing.
			ps, _ := exec.Command("ps", "-o", "pid,ppid,pgid,tpgid,stat,args", "-s", fmt.Sprint(cmd.Process.Pid)).Output()
			t.Logf("its processes:\n%s", ps)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		keys.Close()
		if t.Failed() {
			text := s.screenText()
			t.Logf("the terminal shows:\n%s", text[:min(len(text), 2000)])
		}
	})
	return s
}

func (s *terminalShell) screenText() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.screen.String()
}

func (s *terminalShell) typeKeys(keys string) {
	s.t.Helper()
	if _, err := s.pty.WriteString(keys); err != nil {
		s.t.Fatal(err)
	}
}

// awaitText waits until the terminal shows text, and returns the output before text. Later calls
// see only the output after text.
func (s *terminalShell) awaitText(text string) (before string) {
	s.t.Helper()
	await(s.t, fmt.Sprintf("%q on the terminal", text), func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		head, rest, found := strings.Cut(s.screen.String(), text)
		if found {
			before = head
			s.screen.Reset()
			s.screen.WriteString(rest)
		}
		return found
	})
	return before
}

// awaitPIDAfter waits until the terminal shows a text, a number and a full stop, and returns the
// number.
func (s *terminalShell) awaitPIDAfter(text string) (pid string) {
	s.t.Helper()
	s.awaitText(text)
	await(s.t, "PID on the terminal", func() (whole bool) {
		pid, _, whole = strings.Cut(s.screenText(), ".")
		return whole
	})
	return pid
}

// fg continues a suspended job, and waits until that has taken effect. A Ctrl-Z before that would
// be discarded. fg first waits until the job has stopped: the shell reports a stop as soon as its
// own children have stopped, and a job that still ran would be mistaken for a continued one.
func (s *terminalShell) fg(job string) {
	s.t.Helper()
	await(s.t, "stopped job", func() bool { return procStat(job)[0] == "T" })
	s.typeKeys("fg\n")
	await(s.t, "continued job", func() bool { return procStat(job)[0] != "T" })
}

// awaitSeparateProcessGroups waits until each dmutex ancestor of the job has left the job's process
// group. dmutex leaves that group right after it starts the job, and again after fg. Until then the
// job may get the signal for Ctrl-C or Ctrl-Z twice.
func awaitSeparateProcessGroups(t *testing.T, job string) {
	t.Helper()
	const group, session = 2, 3
	shell := procStat(job)[session]
	for pid := parentOf(job); pid != shell; pid = parentOf(pid) {
		await(t, "dmutex in another group", func() bool { return procStat(pid)[group] != procStat(job)[group] })
	}
}

const (
	ctrlC = "\x03"
	ctrlZ = "\x1a"
)

func TestCommandReceivesTerminalInputAndCtrlC(t *testing.T) {
	t.Parallel()
	addr := startRedis(t).Addr
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=redis://" + addr + "\n")
	sh.typeKeys("dmutex run a -- sh -c 'echo na''me?; read x; echo it is $x'; echo co''de $?\n")
	sh.awaitText("name?")
	sh.typeKeys("bob\n")
	sh.awaitText("it is bob")
	sh.awaitText("code 0")

	// Ctrl-C reaches the command, and also ends the script that started dmutex.
	sh.typeKeys("sh -c 'dmutex run a -- sh -c \"echo be''gun; exec sleep 60\"; echo went on'\n")
	sh.awaitText("begun")
	sh.typeKeys(ctrlC)
	after := sh.awaitText("ready")
	sh.typeKeys("echo co''de $?\n")
	if strings.Contains(after+sh.awaitText("code 130"), "went on") {
		t.Error("the script went on after Ctrl-C")
	}
}

func TestCtrlCEndsTheWait(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	begun := filepath.Join(t.TempDir(), "begun")
	startDmutex(t, runArgs(backendFlags(s), "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
	awaitFile(t, begun)
	sh := startShell(t)
	sh.typeKeys("dmutex run --verbose --backend redis://" + s.Addr + " a -- echo ran\n")
	sh.awaitText("waiting")
	sh.typeKeys(ctrlC)
	sh.awaitText("ready")
	sh.typeKeys("echo co''de $?\n")
	sh.awaitText("code 130")
}

func TestCtrlZStopsTheCommandAndFgContinuesIt(t *testing.T) {
	t.Parallel()
	addr := startRedis(t).Addr
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=redis://" + addr + "\n")
	sh.typeKeys("dmutex run a -- sh -c 'echo be''gun $$.; read x; echo it is $x'\n")
	job := sh.awaitPIDAfter("begun ")
	for range 2 {
		sh.typeKeys(ctrlZ)
		sh.awaitText("Stopped")
		sh.typeKeys("echo the shell is ba''ck\n")
		sh.awaitText("the shell is back")
		sh.fg(job)
	}
	sh.typeKeys("bob\n")
	sh.awaitText("it is bob")
}

// A job suspended with Ctrl-Z must lose its lock when the term expires, and must not resume work
// after fg.
func TestStoppedCommandLosesTheLock(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=redis://" + s.Addr + "\n")
	sh.typeKeys("dmutex run --ttl 2s " + shortKillAfterFlag + " a -- bash -c 'echo be''gun; while sleep 0.01; do echo mo''re; done'\n")
	sh.awaitText("begun")
	sh.typeKeys(ctrlZ)
	sh.awaitText("Stopped")
	// This run gets the lock once the lease of the suspended run has expired.
	startDmutex(t, runArgs(backendFlags(s), "a", "--", "true")...).wantExit(0, "")
	sh.typeKeys("fg; echo co''de $?\n")
	sh.awaitText("fg; echo")
	if strings.Contains(sh.awaitText("code 76")+sh.screenText(), "more") {
		t.Error("it went on without the lock")
	}
}

// The job and the pager both use the terminal, as they would without dmutex.
func TestPipelineSharesTheTerminal(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	const pipeline = `dmutex run --ttl 2s ` + shortKillAfterFlag + ` a -- sh -c 'echo; sleep 3; echo na""me? >&2; read x; echo it is $x' | ` +
		`(read x; echo ke""y?; read key </dev/tty; echo pager got $key; cat)`
	script := writeConfig(t, pipeline+"\n", 0o600)
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=redis://" + s.Addr + "\n")
	for _, line := range []string{pipeline, "sh " + script} {
		sh.typeKeys(line + "; echo co''de $?\n")
		sh.awaitText("key?")
		sh.typeKeys("q\n")
		sh.awaitText("pager got q")
		sh.awaitText("name?") // the job asks only after it has run for longer than --ttl
		startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "true")...).wantExit(75, "")
		sh.typeKeys("bob\n")
		sh.awaitText("it is bob")
		sh.awaitText("code 0")
	}
}

func TestJobInAPipelineGetsCtrlZAndOneCtrlC(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=redis://" + startRedis(t).Addr + "\n")
	// The job counts its SIGINTs. One Ctrl-C must cause exactly one, since many programs abort
	// without cleaning up if they get a second SIGINT.
	sh.typeKeys(`dmutex run a -- perl -e '$|=1; $SIG{INT}=sub{$n++}; print "be"."gun $$.\n"; $_=<STDIN>; print "it is $_"; ` +
		`select(undef,undef,undef,.05) until $n; select(undef,undef,undef,.5); print "got $n times\n"' | (trap "" INT; cat)` + "\n")
	job := sh.awaitPIDAfter("begun ")
	awaitSeparateProcessGroups(t, job)
	for range 2 {
		sh.typeKeys(ctrlZ)
		sh.awaitText("Stopped")
		sh.fg(job)
	}
	awaitSeparateProcessGroups(t, job)
	sh.typeKeys("bob\n")
	sh.awaitText("it is bob")
	sh.typeKeys(ctrlC)
	sh.awaitText("got 1 times")
}

// Ctrl-Z stops only one process group, and fg continues the whole pipeline at once. So the job's
// processes must be killed when the lock expires, even while the pipeline is suspended.
func TestSuspendedPipelineDoesNothingWithoutItsLock(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	sh := startShell(t)
	sh.typeKeys("dmutex run --backend redis://" + s.Addr + " --ttl 2s a -- sh -c 'timeout 600 sh -c \"echo \\$\\$ >" + file + "; exec sleep 600\"; true' | cat\n")
	step := awaitFile(t, file)
	sh.typeKeys(ctrlZ)
	sh.awaitText("Stopped")
	await(t, "end of the step", func() bool { return !isAlive(t, step) })
	sh.typeKeys("fg\n")
	sh.awaitText("sh was stopped")
}

func TestTerminalIsToldWhoHasTheLock(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	holder := startDmutex(t, runArgs(backendFlags(s), "a", "--", "sleep", "600")...)
	await(t, "name of the holder", func() bool {
		return strings.Contains(outputOf(t, "status", "--backend", "redis://"+s.Addr, "a"), "process")
	})
	who := fmt.Sprintf("held, by sleep (process %d)", holder.Process.Pid)
	cron := startDmutex(t, runArgs(backendFlags(s), "-w", "2", "a", "--", "true")...)
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=redis://" + s.Addr + "\ndmutex run -n a -- true; dmutex run -w 10min a -- true\n")
	sh.awaitText(`did not get "a": ` + who)
	sh.awaitText(`waiting for "a" for at most another 9m`)
	sh.awaitText(who)
	sh.typeKeys(ctrlC)
	cron.wantExit(75, "")
}

func TestTerminalIsToldOfAQuarantine(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.Start(t, f, 1)[0]
	sh := startShell(t)
	sh.typeKeys("dmutex run -w 1h --backend 'redis://" + s.Addr + "?quarantine=true&max_ttl=10m' a -- true\n")
	sh.awaitText(`waiting for "a" until a quarantine ends in`)
	sh.awaitText("has restarted")
	sh.typeKeys(ctrlC)
}

func TestRevokeSaysAtATerminalWhyItWaits(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s, file := startRedis(t), filepath.Join(t.TempDir(), "pid")
	startDmutex(t, runArgs(backendFlags(s), append([]string{"a"}, nestedShellsJob(file)...)...)...)
	awaitShellPIDs(t, file)
	sh := startShell(t)
	sh.typeKeys("dmutex revoke " + strings.Join(backendFlags(s), " ") + " a\n")
	sh.awaitText(`waiting until the term of "a" is over, since its holder may rely on it: about `)
	sh.typeKeys(ctrlC)
	sh.awaitText("ready")
}

// sleepCommand returns a shell command that sleeps, and a function that waits for its PID.
func sleepCommand(t *testing.T) (command string, pid func() string) {
	file := filepath.Join(t.TempDir(), "pid")
	return "sh " + writeConfig(t, "echo $$ >"+file+"; exec sleep 600\n", 0o600), func() string {
		pid := awaitFile(t, file)
		t.Cleanup(func() {
			if t.Failed() {
				signalPID(pid, syscall.SIGKILL)
			}
		})
		return pid
	}
}

// writeBashScript returns a command that runs lines of bash.
func writeBashScript(t *testing.T, lines string) string {
	return "bash " + writeConfig(t, lines+"\n", 0o600)
}

// startShellWithFileLocks starts a shell whose dmutex uses file locks.
func startShellWithFileLocks(t *testing.T) *terminalShell {
	sh := startShell(t)
	sh.typeKeys("export DMUTEX_BACKEND=file://" + t.TempDir() + "; echo se''t\n")
	sh.awaitText("set\r\nready")
	return sh
}

func TestKilledDmutexInAPipelineLeavesNoOrphan(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	sh := startShellWithFileLocks(t)
	orphan, orphanPID := sleepCommand(t)
	neighbour, neighbourPID := sleepCommand(t)
	sh.typeKeys("dmutex run a -- " + writeBashScript(t, "sleep 1; ("+orphan+" &); echo parent $PPID. >&2; sleep 600") + " | " + neighbour + "\n")
	dmutex, pid, other := sh.awaitPIDAfter("parent "), orphanPID(), neighbourPID()
	defer signalPID(other, syscall.SIGKILL)
	signalPID(dmutex, syscall.SIGKILL)
	await(t, "end of the orphan", func() bool { return !isAlive(t, pid) })
	if !isAlive(t, other) {
		t.Error("the rest of the pipeline was killed")
	}
}

func TestCtrlCAndCtrlZReachACommandInItsOwnProcessGroup(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, rest := range map[string]string{"script": "", "pipeline": " | cat"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sh := startShellWithFileLocks(t)
			// The signal handler prints to stderr, since it may run after Ctrl-C has ended cat. A
			// write to stdout, which is the pipe to cat, would then end the job with SIGPIPE.
			const job = `perl -e '$|=1; $SIG{WINCH}=sub{print STDERR "passed on\n"}; print "begun $$.\n"; sleep 600 while 1'`
			sh.typeKeys(writeBashScript(t, "dmutex run a -- timeout 600 "+job+rest+"; echo went on") + "\n")
			pid := sh.awaitPIDAfter("begun ")
			dmutex := parentOf(parentOf(pid))
			await(t, "dmutex that has followed the job to its group", func() bool {
				signalPID(dmutex, syscall.SIGWINCH)
				return strings.Contains(sh.screenText(), "passed on")
			})
			sh.typeKeys(ctrlZ)
			sh.awaitText("Stopped")
			await(t, "stopped dmutex", func() bool { return procStat(pid)[0] == "T" && procStat(dmutex)[0] == "T" })
			sh.fg(pid)
			sh.typeKeys(ctrlC)
			await(t, "end of dmutex", func() bool { return !isAlive(t, pid) && !isAlive(t, dmutex) })
			sh.typeKeys("echo do''ne\n")
			await(t, "prompt", func() bool { return strings.Contains(sh.screenText(), "done") })
			if strings.Contains(sh.screenText(), "went on") {
				t.Error("the script went on after Ctrl-C")
			}
		})
	}
}

func TestChildrenAreStoppedWhenTheCommandTrapsCtrlC(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	sh := startShellWithFileLocks(t)
	step, stepPID := sleepCommand(t)
	sh.typeKeys("dmutex run a -- " + writeBashScript(t, "trap 'exit 3' INT; timeout 600 "+step+" & wait") + "; echo co''de $?\n")
	pid := stepPID()
	sh.typeKeys(ctrlC)
	sh.awaitText("code 3")
	if isAlive(t, pid) {
		t.Error("the step runs without the lock")
	}
}

func TestInnerLockEndsDuringCtrlZ(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	sh := startShellWithFileLocks(t)
	job, jobPID := sleepCommand(t)
	sh.typeKeys("dmutex run outer -- " + writeBashScript(t, "dmutex run --backend redis://"+startRedis(t).Addr+" --ttl 2s inner -- "+job+"; echo code $?") + "\n")
	pid := jobPID()
	sh.typeKeys(ctrlZ)
	sh.awaitText("Stopped")
	await(t, "end of the inner job", func() bool { return !isAlive(t, pid) })
	sh.typeKeys("fg\n")
	sh.awaitText("code 76")
}

// Programs such as top catch Ctrl-Z, restore the screen, and then stop themselves with SIGSTOP.
// dmutex must treat that as a suspension too.
func TestCtrlZSuspendsACommandThatHandlesIt(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("perl"); err != nil {
		t.Skip("not checked: there is no perl")
	}
	sh := startShellWithFileLocks(t)
	const likeTop = `exec perl -E '$SIG{TSTP} = sub { kill STOP => $$; say "continued"; exit }; say "begun"; sleep 1 while 1'`
	sh.typeKeys("dmutex run a -- " + writeBashScript(t, likeTop) + "\n")
	sh.awaitText("begun")
	sh.typeKeys(ctrlZ)
	sh.awaitText("Stopped")
	sh.typeKeys("fg\n")
	sh.awaitText("continued")
}

// dmutex must not stop itself when another process pauses the job. If it did, nothing would resume
// dmutex, and its lock would expire.
func TestExternalStopIsNotMistakenForCtrlZ(t *testing.T) {
	t.Parallel()
	sh := startShellWithFileLocks(t)
	const paused = `trap : TSTP; (sleep 0.5; kill -STOP $$; sleep 0.5; kill -CONT $$) & wait; exit 7`
	sh.typeKeys("dmutex run a -- " + writeBashScript(t, paused) + "; echo code $?\n")
	sh.awaitText("code 7")
}

// On fg the shell itself resumes the processes of a pipeline, so the next Ctrl-Z may arrive before
// dmutex has been scheduled again. That Ctrl-Z must still suspend the job.
func TestCtrlZWorksRightAfterFg(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, line := range map[string]string{
		"alone":              "dmutex run a -- %s",
		"pipeline":           "dmutex run a -- %s | cat",
		"nested":             "dmutex run a -- dmutex run b -- %s",
		"nested in pipeline": "dmutex run a -- dmutex run b -- %s | cat",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sh := startShellWithFileLocks(t)
			sh.typeKeys(fmt.Sprintf(line, `sh -c 'echo be''gun $$.; read x; echo it is $x'`) + "\n")
			job := sh.awaitPIDAfter("begun ")
			awaitSeparateProcessGroups(t, job)
			for range 5 {
				sh.typeKeys(ctrlZ)
				sh.awaitText("Stopped")
				sh.fg(job)
			}
			sh.typeKeys("bob\n")
			sh.awaitText("it is bob")
		})
	}
}

// suspendJobInAScript starts a job with one child in a script, and types Ctrl-Z. It returns when
// these and dmutex have stopped, and the shell has the terminal.
func suspendJobInAScript(t *testing.T) (dmutex, job, child string) {
	t.Helper()
	sh := startShellWithFileLocks(t)
	step, stepPID := sleepCommand(t)
	sh.typeKeys(writeBashScript(t, "dmutex run a -- "+writeBashScript(t, step+"; true")+"; true") + "\n")
	child = stepPID()
	job = parentOf(child)
	dmutex = parentOf(job)
	t.Cleanup(func() {
		signalPID(child, syscall.SIGKILL)
		signalPID(job, syscall.SIGKILL)
		signalPID(dmutex, syscall.SIGKILL)
	})
	const group = 2
	await(t, "dmutex in another group", func() bool { return procStat(dmutex)[group] != procStat(job)[group] })
	sh.typeKeys(ctrlZ)
	sh.awaitText("Stopped")
	for _, pid := range []string{child, job, dmutex} {
		await(t, "stop of process "+pid, func() bool { return procStat(pid)[0] == "T" })
	}
	return dmutex, job, child
}

// In a script, or under another dmutex, the shell does not wait for dmutex to stop. So fg and the
// next Ctrl-Z may both be over before dmutex is scheduled. The test gets that order by sending the
// job their signals before it continues dmutex.
func TestLateDmutexDoesNotUndoCtrlZ(t *testing.T) {
	t.Parallel()
	dmutex, job, _ := suspendJobInAScript(t)
	signalPID(job, syscall.SIGCONT)
	signalPID(job, syscall.SIGTSTP)
	await(t, "job that has stopped again", func() bool { return procStat(job)[0] == "T" })
	signalPID(dmutex, syscall.SIGCONT)
	await(t, "reaction of dmutex", func() bool { return procStat(dmutex)[0] == "T" || procStat(job)[0] != "T" })
	if procStat(job)[0] != "T" {
		t.Error("dmutex has continued the job after the second Ctrl-Z")
	}
}

func TestSIGCONTToDmutexContinuesAJobAfterCtrlZ(t *testing.T) {
	t.Parallel()
	dmutex, job, child := suspendJobInAScript(t)
	signalPID(dmutex, syscall.SIGCONT)
	await(t, "continued job", func() bool { return procStat(job)[0] != "T" && procStat(child)[0] != "T" })
}

// pkill -CONT -f finds dmutex and the command by the command's name, but not the command's child.
func TestSIGCONTToDmutexAndTheCommandContinuesTheRest(t *testing.T) {
	t.Parallel()
	dmutex, job, child := suspendJobInAScript(t)
	signalPID(job, syscall.SIGCONT)
	signalPID(dmutex, syscall.SIGCONT)
	await(t, "continued child", func() bool { return procStat(child)[0] != "T" })
}

// The test sends SIGTSTP and SIGCONT to dmutex alone, so no shell resumes the job. dmutex must
// resume the job itself, even though the job's process group is in the foreground.
func TestSignalsToDmutexPauseAJobInAPipeline(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	sh := startShellWithFileLocks(t)
	sh.typeKeys("dmutex run a -- sh -c 'echo be''gun $$.; read x; echo it is $x' | cat\n")
	job := sh.awaitPIDAfter("begun ")
	dmutex := parentOf(job)
	signalPID(dmutex, syscall.SIGTSTP)
	await(t, "stopped job and dmutex", func() bool { return procStat(job)[0] == "T" && procStat(dmutex)[0] == "T" })
	signalPID(dmutex, syscall.SIGCONT)
	sh.typeKeys("bob\n")
	sh.awaitText("it is bob")
}
