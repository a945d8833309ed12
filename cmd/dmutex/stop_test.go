//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// nestedShellsJob returns a job in which a shell starts another shell, which starts sleep. The
// shells write their PIDs to file and file.child. None of the processes ends by itself.
func nestedShellsJob(file string) []string {
	inner := fmt.Sprintf("echo $$ >%s.inner; mv %[1]s.inner %[1]s.child; sleep 600; true", file)
	return []string{"--", "sh", "-c", fmt.Sprintf("sh -c '%s' & echo $$ >%s; wait", inner, file)}
}

// awaitShellPIDs waits for both shells of a nestedShellsJob, and returns their PIDs.
func awaitShellPIDs(t *testing.T, file string) []string {
	t.Helper()
	return []string{awaitFile(t, file), awaitFile(t, file+".child")}
}

func wantProcessesGone(t *testing.T, pids []string) {
	t.Helper()
	for _, pid := range pids {
		if isAlive(t, pid) {
			t.Errorf("process %s goes on", pid)
		}
	}
}

func TestDeletedLockStopsTheWholeJob(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), append([]string{"--ttl", "3s", "a"}, nestedShellsJob(file)...)...)...)
	pids := awaitShellPIDs(t, file)
	s.Wipe()
	p.wantExit(76, `sh was stopped: the lock "a" was revoked, deleted on the server, or taken over`)
	wantProcessesGone(t, pids)
}

// The server is frozen, so renewals fail. The command ignores SIGTERM, but must still have ended
// before anyone else can get the lock.
func TestCommandHasStoppedWhenItsTermEnds(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	stubborn := fmt.Sprintf(`trap 'echo told >%s.told' TERM; echo $$ >%[1]s; while :; do date +%%s%%3N >>%[1]s.times; sleep 0.05; done`, file)
	p := startDmutex(t, runArgs(backendFlags(s), "--ttl", "3s", "--kill-after", "1s", "a", "--", "sh", "-c", stubborn)...)
	pid := awaitFile(t, file)
	s.Freeze()
	frozen := time.Now()
	awaitFile(t, file+".told")
	await(t, "end of the command", func() bool { return !isAlive(t, pid) })
	times, err := os.ReadFile(file + ".times")
	if err != nil {
		t.Fatal(err)
	}
	all := strings.Fields(string(times))
	last, err := strconv.ParseInt(all[len(all)-1], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	const schedulingSlack = time.Second // a busy machine may not schedule dmutex for a while
	if lived := time.UnixMilli(last).Sub(frozen); lived > 3*time.Second+schedulingSlack {
		t.Errorf("it was at work %v after the last renewal, and the lock lasted for 3 s", lived)
	}
	p.wantExit(76, `could not be renewed`)
}

func TestMaxHoldStopsTheCommand(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), append([]string{"--ttl", "2s", shortKillAfterFlag, "--max-hold", "3s", "a"}, nestedShellsJob(file)...)...)...)
	pids := awaitShellPIDs(t, file)
	p.wantExit(76, "it ran for longer than --max-hold 3s")
	wantProcessesGone(t, pids)
	startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "true")...).wantExit(0, "")
}

// Each signal reaches all processes that the command has started, and dmutex returns the command's
// exit code.
func TestSignalsReachTheWholeGroup(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR2, syscall.SIGALRM} {
		t.Run(sig.String(), func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "pid")
			// The background process installs its own handler with perl, since a shell without job
			// control makes background processes ignore SIGINT and SIGQUIT.
			inner := fmt.Sprintf(`exec perl -e "\$SIG{%s} = sub { exit 0 }; \$| = 1; print \"\$\$\n\"; sleep 600" >%s.child`, signalName(sig), file)
			p := startDmutex(t, runArgs(backendFlags(s), sig.String(), "--", "sh", "-c", fmt.Sprintf("trap 'exit 9' %s; %s & echo $$ >%s; wait", signalName(sig), inner, file))...)
			pids := awaitShellPIDs(t, file)
			p.signal(sig)
			p.wantExit(9, "")
			await(t, "end of the rest", func() bool { return !isAlive(t, pids[1]) })
		})
	}
}

func signalName(s syscall.Signal) string {
	return map[syscall.Signal]string{
		syscall.SIGTERM: "TERM", syscall.SIGINT: "INT", syscall.SIGHUP: "HUP",
		syscall.SIGQUIT: "QUIT", syscall.SIGUSR2: "USR2", syscall.SIGALRM: "ALRM",
	}[s]
}

// If only the shell is killed, its children must not go on without the lock.
func TestChildrenOfAKilledShellAreStopped(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), append([]string{"a"}, nestedShellsJob(file)...)...)...)
	pids := awaitShellPIDs(t, file)
	signalPID(pids[0], syscall.SIGKILL)
	p.wantExit(128+9, "")
	wantProcessesGone(t, pids)
}

// The command must not outlive dmutex, since nobody would watch the lock any more.
func TestCommandDiesWithDmutex(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), append([]string{"a"}, nestedShellsJob(file)...)...)...)
	pids := awaitShellPIDs(t, file)
	p.signal(syscall.SIGKILL)
	await(t, "end of all that it has started", func() bool { return !isAlive(t, pids[0]) && !isAlive(t, pids[1]) })
}

func TestDaemonLeftBehindDoesNotKeepTheLock(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), "a", "--", "sh", "-c", "sleep 600 & echo $! >"+file)...)
	p.wantExit(0, "")
	pid := awaitFile(t, file)
	defer signalPID(pid, syscall.SIGKILL)
	if !isAlive(t, pid) {
		t.Error("the daemon was stopped")
	}
	startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "true")...).wantExit(0, "")
}
