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

// shell is an interactive shell on a terminal of its own, at which a test types.
type shell struct {
	t      *testing.T
	keys   *os.File
	mu     sync.Mutex
	screen strings.Builder
}

func startShell(t *testing.T) *shell {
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
	cmd.Env = []string{"PATH=" + filepath.Dir(program) + ":/usr/bin:/bin", "PS1=ready\\n", "TERM=dumb"}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	tty.Close()
	s := &shell{t: t, keys: keys}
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
			ps, _ := exec.Command("ps", "-o", "pid,ppid,pgid,tpgid,stat,args", "-s", fmt.Sprint(cmd.Process.Pid)).Output() // there may be none
			t.Logf("its processes:\n%s", ps)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		keys.Close()
		if t.Failed() {
			text := s.text()
			t.Logf("the terminal shows:\n%s", text[:min(len(text), 2000)])
		}
	})
	return s
}

func (s *shell) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.screen.String()
}

func (s *shell) enter(keys string) {
	s.t.Helper()
	if _, err := s.keys.WriteString(keys); err != nil {
		s.t.Fatal(err)
	}
}

// shows waits until the terminal shows a text, and returns and forgets everything before it.
func (s *shell) shows(text string) (before string) {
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

// pidAfter waits until the terminal shows a text, a number and a full stop, and returns the number.
func (s *shell) pidAfter(text string) (pid string) {
	s.t.Helper()
	s.shows(text)
	await(s.t, "PID on the terminal", func() (whole bool) {
		pid, _, whole = strings.Cut(s.text(), ".")
		return whole
	})
	return pid
}

// awaitContinued waits until fg has taken effect. A Ctrl-Z before that would be discarded.
func awaitContinued(t *testing.T, pid string) {
	t.Helper()
	await(t, "continued job", func() bool { return stat(pid)[0] != "T" })
}

// awaitOwnGroups waits until each dmutex above a job has left the job's group, as it does right after
// the start and after fg. Until then the job may get a key's signal twice.
func awaitOwnGroups(t *testing.T, job string) {
	t.Helper()
	const group, session = 2, 3
	shell := stat(job)[session]
	for pid := parentOf(job); pid != shell; pid = parentOf(pid) {
		await(t, "dmutex in another group", func() bool { return stat(pid)[group] != stat(job)[group] })
	}
}

const (
	ctrlC = "\x03"
	ctrlZ = "\x1a"
)

func TestCommandHasTheTerminal(t *testing.T) {
	t.Parallel()
	addr := server(t).Addr
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=redis://" + addr + "\n")
	sh.enter("dmutex run a -- sh -c 'echo na''me?; read x; echo it is $x'; echo co''de $?\n")
	sh.shows("name?")
	sh.enter("bob\n")
	sh.shows("it is bob")
	sh.shows("code 0")

	// What is typed at the terminal reaches the command, and ends a script as well.
	sh.enter("sh -c 'dmutex run a -- sh -c \"echo be''gun; exec sleep 60\"; echo went on'\n")
	sh.shows("begun")
	sh.enter(ctrlC)
	after := sh.shows("ready")
	sh.enter("echo co''de $?\n")
	if strings.Contains(after+sh.shows("code 130"), "went on") {
		t.Error("the script went on after Ctrl-C")
	}
}

func TestCtrlCEndsTheWait(t *testing.T) {
	t.Parallel()
	s := server(t)
	begun := filepath.Join(t.TempDir(), "begun")
	start(t, run(at(s), "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
	awaitFile(t, begun)
	sh := startShell(t)
	sh.enter("dmutex run --verbose --backend redis://" + s.Addr + " a -- echo ran\n")
	sh.shows("waiting")
	sh.enter(ctrlC)
	sh.shows("ready")
	sh.enter("echo co''de $?\n")
	sh.shows("code 130")
}

func TestCtrlZStopsTheCommandAndFgContinuesIt(t *testing.T) {
	t.Parallel()
	addr := server(t).Addr
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=redis://" + addr + "\n")
	sh.enter("dmutex run a -- sh -c 'echo be''gun $$.; read x; echo it is $x'\n")
	job := sh.pidAfter("begun ")
	for range 2 {
		sh.enter(ctrlZ)
		sh.shows("Stopped")
		sh.enter("echo the shell is ba''ck\n")
		sh.shows("the shell is back")
		sh.enter("fg\n")
		awaitContinued(t, job)
	}
	sh.enter("bob\n")
	sh.shows("it is bob")
}

// A stopped job does not keep the lock for ever, and does nothing more when it has lost it.
func TestStoppedCommandLosesTheLock(t *testing.T) {
	if ranApart(t) {
		return
	}
	s := server(t)
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=redis://" + s.Addr + "\n")
	sh.enter("dmutex run --ttl 2s " + lateStop + " a -- bash -c 'echo be''gun; while sleep 0.01; do echo mo''re; done'\n")
	sh.shows("begun")
	sh.enter(ctrlZ)
	sh.shows("Stopped")
	start(t, run(at(s), "a", "--", "true")...).want(0, "") // after the term
	sh.enter("fg; echo co''de $?\n")
	sh.shows("fg; echo")
	if strings.Contains(sh.shows("code 76")+sh.text(), "more") {
		t.Error("it went on without the lock")
	}
}

// The job and the pager both use the terminal, as they would without dmutex.
func TestPipelineSharesTheTerminal(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	s := server(t)
	const pipeline = `dmutex run --ttl 2s ` + lateStop + ` a -- sh -c 'echo; sleep 3; echo na""me? >&2; read x; echo it is $x' | ` +
		`(read x; echo ke""y?; read key </dev/tty; echo pager got $key; cat)`
	script := writeConfig(t, pipeline+"\n", 0o600)
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=redis://" + s.Addr + "\n")
	for _, line := range []string{pipeline, "sh " + script} {
		sh.enter(line + "; echo co''de $?\n")
		sh.shows("key?")
		sh.enter("q\n")
		sh.shows("pager got q")
		sh.shows("name?") // after more than a term
		start(t, run(at(s), "-n", "a", "--", "true")...).want(75, "")
		sh.enter("bob\n")
		sh.shows("it is bob")
		sh.shows("code 0")
	}
}

func TestCtrlCAndCtrlZInAPipeline(t *testing.T) {
	long(t)
	t.Parallel()
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=redis://" + server(t).Addr + "\n")
	// Many programs abort without cleaning up if they get a second SIGINT.
	sh.enter(`dmutex run a -- perl -e '$|=1; $SIG{INT}=sub{$n++}; print "be"."gun $$.\n"; $_=<STDIN>; print "it is $_"; ` +
		`select(undef,undef,undef,.05) until $n; select(undef,undef,undef,.5); print "got $n times\n"' | (trap "" INT; cat)` + "\n")
	job := sh.pidAfter("begun ")
	awaitOwnGroups(t, job)
	for range 2 {
		sh.enter(ctrlZ)
		sh.shows("Stopped")
		sh.enter("fg\n")
		awaitContinued(t, job)
	}
	awaitOwnGroups(t, job)
	sh.enter("bob\n")
	sh.shows("it is bob")
	sh.enter(ctrlC)
	sh.shows("got 1 times")
}

// The terminal stops only one process group, and a shell continues the whole of a pipeline at once.
func TestSuspendedPipelineDoesNothingWithoutItsLock(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	sh := startShell(t)
	sh.enter("dmutex run --backend redis://" + s.Addr + " --ttl 2s a -- sh -c 'timeout 600 sh -c \"echo \\$\\$ >" + file + "; exec sleep 600\"; true' | cat\n")
	step := awaitFile(t, file)
	sh.enter(ctrlZ)
	sh.shows("Stopped")
	await(t, "end of the step", func() bool { return !lives(t, step) })
	sh.enter("fg\n")
	sh.shows("sh was stopped")
}

func TestTerminalIsToldWhoHasTheLock(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	s := server(t)
	holder := start(t, run(at(s), "a", "--", "sleep", "600")...)
	await(t, "name of the holder", func() bool {
		return strings.Contains(printed(t, "status", "--backend", "redis://"+s.Addr, "a"), "process")
	})
	who := fmt.Sprintf("held, by sleep (process %d)", holder.Process.Pid)
	cron := start(t, run(at(s), "-w", "2", "a", "--", "true")...)
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=redis://" + s.Addr + "\ndmutex run -n a -- true; dmutex run -w 10min a -- true\n")
	sh.shows(`did not get "a": ` + who)
	sh.shows(`waiting for "a" for at most another 9m`)
	sh.shows(who)
	sh.enter(ctrlC)
	cron.want(75, "")
}

func TestTerminalIsToldOfAQuarantine(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.Start(t, f, 1)[0]
	sh := startShell(t)
	sh.enter("dmutex run -w 1h --backend 'redis://" + s.Addr + "?quarantine=true&max_ttl=10m' a -- true\n")
	sh.shows(`waiting for "a" until a quarantine ends in`)
	sh.shows("has restarted")
	sh.enter(ctrlC)
}

func TestRevokeSaysAtATerminalWhyItWaits(t *testing.T) {
	if ranApart(t) {
		return
	}
	s, file := server(t), filepath.Join(t.TempDir(), "pid")
	start(t, run(at(s), append([]string{"a"}, tree(file)...)...)...)
	awaitTree(t, file)
	sh := startShell(t)
	sh.enter("dmutex revoke " + strings.Join(at(s), " ") + " a\n")
	sh.shows(`waiting until the term of "a" is over, since its holder may rely on it: about `)
	sh.enter(ctrlC)
	sh.shows("ready")
}

// sleeper returns a shell command that sleeps, and a function that waits for its PID.
func sleeper(t *testing.T) (command string, pid func() string) {
	file := filepath.Join(t.TempDir(), "pid")
	return "sh " + writeConfig(t, "echo $$ >"+file+"; exec sleep 600\n", 0o600), func() string {
		pid := awaitFile(t, file)
		t.Cleanup(func() {
			if t.Failed() {
				kill(pid, syscall.SIGKILL)
			}
		})
		return pid
	}
}

// script returns a command that runs lines of bash.
func script(t *testing.T, lines string) string { return "bash " + writeConfig(t, lines+"\n", 0o600) }

// shellWithLocks starts a shell whose dmutex uses file locks.
func shellWithLocks(t *testing.T) *shell {
	sh := startShell(t)
	sh.enter("export DMUTEX_BACKEND=file://" + t.TempDir() + "; echo se''t\n")
	sh.shows("set\r\nready")
	return sh
}

func TestKilledDmutexInAPipelineLeavesNoOrphan(t *testing.T) {
	long(t)
	t.Parallel()
	sh := shellWithLocks(t)
	orphan, orphanPID := sleeper(t)
	neighbour, neighbourPID := sleeper(t)
	sh.enter("dmutex run a -- " + script(t, "sleep 1; ("+orphan+" &); echo parent $PPID. >&2; sleep 600") + " | " + neighbour + "\n")
	dmutex, pid, other := sh.pidAfter("parent "), orphanPID(), neighbourPID()
	defer kill(other, syscall.SIGKILL)
	kill(dmutex, syscall.SIGKILL)
	await(t, "end of the orphan", func() bool { return !lives(t, pid) })
	if !lives(t, other) {
		t.Error("the rest of the pipeline was killed")
	}
}

func TestKeysReachACommandThatMakesItsOwnGroup(t *testing.T) {
	long(t)
	t.Parallel()
	for name, rest := range map[string]string{"script": "", "pipeline": " | cat"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sh := shellWithLocks(t)
			// The handler may run after Ctrl-C has ended cat. A write to the pipe would then end the job with SIGPIPE.
			const job = `perl -e '$|=1; $SIG{WINCH}=sub{print STDERR "passed on\n"}; print "begun $$.\n"; sleep 600 while 1'`
			sh.enter(script(t, "dmutex run a -- timeout 600 "+job+rest+"; echo went on") + "\n")
			pid := sh.pidAfter("begun ")
			dmutex := parentOf(parentOf(pid))
			await(t, "dmutex that has followed the job to its group", func() bool {
				kill(dmutex, syscall.SIGWINCH)
				return strings.Contains(sh.text(), "passed on")
			})
			sh.enter(ctrlZ)
			sh.shows("Stopped")
			await(t, "stopped dmutex", func() bool { return stat(pid)[0] == "T" && stat(dmutex)[0] == "T" })
			sh.enter("fg\n")
			awaitContinued(t, pid)
			sh.enter(ctrlC)
			await(t, "end of dmutex", func() bool { return !lives(t, pid) && !lives(t, dmutex) })
			sh.enter("echo do''ne\n")
			await(t, "prompt", func() bool { return strings.Contains(sh.text(), "done") })
			if strings.Contains(sh.text(), "went on") {
				t.Error("the script went on after Ctrl-C")
			}
		})
	}
}

func TestCtrlCThatTheCommandHandlesStopsItsSteps(t *testing.T) {
	long(t)
	t.Parallel()
	sh := shellWithLocks(t)
	step, stepPID := sleeper(t)
	sh.enter("dmutex run a -- " + script(t, "trap 'exit 3' INT; timeout 600 "+step+" & wait") + "; echo co''de $?\n")
	pid := stepPID()
	sh.enter(ctrlC)
	sh.shows("code 3")
	if lives(t, pid) {
		t.Error("the step runs without the lock")
	}
}

func TestInnerLockEndsDuringCtrlZ(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	sh := shellWithLocks(t)
	job, jobPID := sleeper(t)
	sh.enter("dmutex run outer -- " + script(t, "dmutex run --backend redis://"+server(t).Addr+" --ttl 2s inner -- "+job+"; echo code $?") + "\n")
	pid := jobPID()
	sh.enter(ctrlZ)
	sh.shows("Stopped")
	await(t, "end of the inner job", func() bool { return !lives(t, pid) })
	sh.enter("fg\n")
	sh.shows("code 76")
}

// Programs such as top restore the screen at Ctrl-Z, and then stop themselves with SIGSTOP.
func TestCommandThatHandlesCtrlZ(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("perl"); err != nil {
		t.Skip("not checked: there is no perl")
	}
	sh := shellWithLocks(t)
	const likeTop = `exec perl -E '$SIG{TSTP} = sub { kill STOP => $$; say "continued"; exit }; say "begun"; sleep 1 while 1'`
	sh.enter("dmutex run a -- " + script(t, likeTop) + "\n")
	sh.shows("begun")
	sh.enter(ctrlZ)
	sh.shows("Stopped")
	sh.enter("fg\n")
	sh.shows("continued")
}

// Nothing would continue a dmutex that took a pause from outside for Ctrl-Z, and its lock would end.
func TestPauseOfACommandThatHandlesCtrlZ(t *testing.T) {
	t.Parallel()
	sh := shellWithLocks(t)
	const paused = `trap : TSTP; (sleep 0.5; kill -STOP $$; sleep 0.5; kill -CONT $$) & wait; exit 7`
	sh.enter("dmutex run a -- " + script(t, paused) + "; echo code $?\n")
	sh.shows("code 7")
}

// The shell continues a pipeline by itself, so the next Ctrl-Z may come before dmutex has run again.
func TestCtrlZRightAfterFg(t *testing.T) {
	long(t)
	t.Parallel()
	for name, line := range map[string]string{
		"alone":              "dmutex run a -- %s",
		"pipeline":           "dmutex run a -- %s | cat",
		"nested":             "dmutex run a -- dmutex run b -- %s",
		"nested in pipeline": "dmutex run a -- dmutex run b -- %s | cat",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sh := shellWithLocks(t)
			sh.enter(fmt.Sprintf(line, `sh -c 'echo be''gun $$.; read x; echo it is $x'`) + "\n")
			job := sh.pidAfter("begun ")
			awaitOwnGroups(t, job)
			for range 5 {
				sh.enter(ctrlZ)
				sh.shows("Stopped")
				sh.enter("fg\n")
				awaitContinued(t, job)
			}
			sh.enter("bob\n")
			sh.shows("it is bob")
		})
	}
}

// No shell continues the job here, although its group has the terminal.
func TestSignalsToDmutexPauseAJobInAPipeline(t *testing.T) {
	long(t)
	t.Parallel()
	sh := shellWithLocks(t)
	sh.enter("dmutex run a -- sh -c 'echo be''gun $$.; read x; echo it is $x' | cat\n")
	job := sh.pidAfter("begun ")
	dmutex := parentOf(job)
	kill(dmutex, syscall.SIGTSTP)
	await(t, "stopped job and dmutex", func() bool { return stat(job)[0] == "T" && stat(dmutex)[0] == "T" })
	kill(dmutex, syscall.SIGCONT)
	sh.enter("bob\n")
	sh.shows("it is bob")
}
