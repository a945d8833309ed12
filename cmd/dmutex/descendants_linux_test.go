package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// jobWithDetachedChildren returns the arguments for a job that starts a child in another process
// group and an orphan in another session. The returned function waits for both processes and
// returns their PIDs.
func jobWithDetachedChildren(t *testing.T) (argv []string, await func() []string) {
	file := filepath.Join(t.TempDir(), "pid")
	script := fmt.Sprintf(`(setsid sh -c 'echo $$ >%[1]s.orphan; exec sleep 600' &); timeout 600 sh -c 'echo $$ >%[1]s.step; exec sleep 600'; true`, file)
	return []string{"--", "sh", "-c", script}, func() []string {
		pids := []string{awaitFile(t, file+".step"), awaitFile(t, file+".orphan")}
		t.Cleanup(func() {
			for _, pid := range pids {
				if t.Failed() {
					signalPID(pid, syscall.SIGKILL)
				}
			}
		})
		return pids
	}
}

// hasRunningGuard reports whether the given dmutex process has a guard (watchdog) process that has
// finished starting. It can tell because a running guard ignores SIGTTIN.
func hasRunningGuard(t *testing.T, dmutex string) bool {
	const sigignore = 30 // the index of the ignored signals in procStat's result
	return slices.ContainsFunc(allPIDs(t), func(pid string) bool {
		s := procStat(pid)
		if s == nil || s[1] != dmutex {
			return false
		}
		arguments, _ := os.ReadFile("/proc/" + pid + "/cmdline")
		ignored, _ := strconv.ParseUint(s[sigignore], 10, 64)
		return strings.Contains(string(arguments), "(guard)") && ignored&(1<<(syscall.SIGTTIN-1)) != 0
	})
}

func TestDescendantsOutsideTheGroupAreStopped(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	begin := func(t *testing.T, flags []string) (*process, []string) {
		argv, await := jobWithDetachedChildren(t)
		p := startDmutex(t, runArgs(flags, append([]string{"--ttl", "3s", "a"}, argv...)...)...)
		return p, await()
	}
	t.Run("the lock is lost", func(t *testing.T) {
		t.Parallel()
		s := startRedis(t)
		p, pids := begin(t, backendFlags(s))
		s.Wipe()
		p.wantExit(76, "sh was stopped")
		wantProcessesGone(t, pids)
	})
	t.Run("dmutex gets SIGTERM", func(t *testing.T) {
		t.Parallel()
		p, pids := begin(t, backendFlags(startRedis(t)))
		p.signal(syscall.SIGTERM)
		p.wantExit(128+15, "")
		wantProcessesGone(t, pids)
	})
	t.Run("dmutex is stopped", func(t *testing.T) {
		t.Parallel()
		p, pids := begin(t, backendFlags(startRedis(t)))
		p.signal(syscall.SIGSTOP)
		await(t, "end of the job", func() bool { return !isAlive(t, pids[0]) && !isAlive(t, pids[1]) })
		p.signal(syscall.SIGCONT)
		p.wantExit(76, "sh was stopped")
	})
	t.Run("dmutex is killed", func(t *testing.T) {
		t.Parallel()
		s := startRedis(t)
		p, pids := begin(t, backendFlags(s))
		// Wait for two renewals. The guard process looks for orphans after each renewal, so by the
		// second renewal it knows about this job's orphan.
		await(t, "start of the guard", func() bool { return hasRunningGuard(t, itoa(p.Process.Pid)) })
		client := s.Client()
		for range 2 {
			last := client.PTTL(t.Context(), "a").Val()
			await(t, "renewal", func() bool {
				before := last
				last = client.PTTL(t.Context(), "a").Val()
				return last > before
			})
		}
		p.signal(syscall.SIGKILL)
		await(t, "end of the job", func() bool { return !isAlive(t, pids[0]) && !isAlive(t, pids[1]) })
	})
}

func TestChildFromBeforeExecIsNotPartOfTheJob(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	s, file := startRedis(t), filepath.Join(t.TempDir(), "pid")
	p := fakeHost{[]string{"PATH=/usr/bin:/bin"}}.startCronLine(t, fmt.Sprintf(
		`sleep 600 >/dev/null 2>&1 & echo $! >%s; exec %s run --ttl 2s --backend redis://%s a -- sh -c 'echo >%[1]s.begun; exec sleep 600'`, file, dmutexPath, s.Addr))
	pid := awaitFile(t, file)
	defer signalPID(pid, syscall.SIGKILL)
	awaitFile(t, file+".begun")
	s.Wipe()
	p.wantExit(76, "was stopped")
	if !isAlive(t, pid) {
		t.Error("it was killed")
	}
}

func TestSignalsOfTheTerminalDoNotStopDmutex(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pid")
	// The kernel would discard these signals if dmutex had a session of its own. So a shell starts
	// dmutex in another process group.
	p := &process{t: t, Cmd: exec.Command("bash", "-c", fmt.Sprintf(
		`set -m; %s run --backend file://%s a -- sh -c 'echo $PPID >%s; sleep 1; exit 3' & set +m; wait $! 2>/dev/null`, dmutexPath, t.TempDir(), file))}
	p.mustStart()
	pid := awaitFile(t, file)
	for _, sig := range []syscall.Signal{syscall.SIGTTIN, syscall.SIGTTOU, syscall.SIGTSTP} {
		signalPID(pid, sig)
	}
	if got := p.awaitExitCode(); got != 3 {
		t.Errorf("got exit code %d, want 3", got)
	}
}

func TestChildrenOfAFailedJobMayFinishTheirOutput(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	p := startDmutex(t, "run", "--backend", "file://"+t.TempDir(), "a", "--", "bash", "-c", "exec 2> >(sleep 0.05; cat >&2); echo last words >&2; exit 3")
	p.wantExit(3, "last words")
}
