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

// tree is a shell that starts another, which starts a program: all of them write their numbers
// to the file, and none ends by itself.
func tree(file string) []string {
	inner := fmt.Sprintf("echo $$ >%s.inner; mv %[1]s.inner %[1]s.child; sleep 600; true", file)
	return []string{"--", "sh", "-c", fmt.Sprintf("sh -c '%s' & echo $$ >%s; wait", inner, file)}
}

// awaitTree returns the numbers of both shells.
func awaitTree(t *testing.T, file string) []string {
	t.Helper()
	return []string{awaitFile(t, file), awaitFile(t, file+".child")}
}

func gone(t *testing.T, pids []string) {
	t.Helper()
	for _, pid := range pids {
		if lives(t, pid) {
			t.Errorf("process %s goes on", pid)
		}
	}
}

func TestLockThatWasTakenAwayStopsAllAtOnce(t *testing.T) {
	if ranApart(t) {
		return
	}
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), append([]string{"--ttl", "3s", "a"}, tree(file)...)...)...)
	pids := awaitTree(t, file)
	s.Wipe()
	p.want(76, `sh was stopped: the lock "a" was revoked, deleted on the server, or taken over`)
	gone(t, pids)
}

// The server is gone, so nothing can be renewed: the command has ended before another can get the
// lock, though it ignores the request to stop.
func TestCommandHasStoppedWhenItsTermEnds(t *testing.T) {
	if ranApart(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	stubborn := fmt.Sprintf(`trap 'echo told >%s.told' TERM; echo $$ >%[1]s; while :; do date +%%s%%3N >>%[1]s.times; sleep 0.05; done`, file)
	p := start(t, run(at(s), "--ttl", "3s", "--kill-after", "1s", "a", "--", "sh", "-c", stubborn)...)
	pid := awaitFile(t, file)
	s.Freeze()
	frozen := time.Now()
	awaitFile(t, file+".told")
	await(t, "end of the command", func() bool { return !lives(t, pid) })
	times, err := os.ReadFile(file + ".times")
	if err != nil {
		t.Fatal(err)
	}
	all := strings.Fields(string(times))
	last, err := strconv.ParseInt(all[len(all)-1], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	const busy = time.Second // a machine may keep dmutex from its processor for a while
	if lived := time.UnixMilli(last).Sub(frozen); lived > 3*time.Second+busy {
		t.Errorf("it was at work %v after the last renewal, and the lock lasted for 3 s", lived)
	}
	p.want(76, `could not be renewed`)
}

func TestMaxHoldStopsTheCommand(t *testing.T) {
	if ranApart(t) {
		return
	}
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), append([]string{"--ttl", "2s", lateStop, "--max-hold", "3s", "a"}, tree(file)...)...)...)
	pids := awaitTree(t, file)
	p.want(76, "it ran for longer than --max-hold 3s")
	gone(t, pids)
	start(t, run(at(s), "-n", "a", "--", "true")...).want(0, "")
}

// Each signal reaches all that the command has started, and its own exit code comes back.
func TestSignalsReachTheWholeGroup(t *testing.T) {
	t.Parallel()
	s := server(t)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR2, syscall.SIGALRM} {
		t.Run(sig.String(), func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "pid")
			// A shell lets what it starts with & ignore SIGINT and SIGQUIT, unless it has job control.
			inner := fmt.Sprintf(`exec perl -e "\$SIG{%s} = sub { exit 0 }; \$| = 1; print \"\$\$\n\"; sleep 600" >%s.child`, name(sig), file)
			p := start(t, run(at(s), sig.String(), "--", "sh", "-c", fmt.Sprintf("trap 'exit 9' %s; %s & echo $$ >%s; wait", name(sig), inner, file))...)
			pids := awaitTree(t, file)
			p.signal(sig)
			p.want(9, "")
			await(t, "end of the rest", func() bool { return !lives(t, pids[1]) })
		})
	}
}

func name(s syscall.Signal) string {
	return map[syscall.Signal]string{
		syscall.SIGTERM: "TERM", syscall.SIGINT: "INT", syscall.SIGHUP: "HUP",
		syscall.SIGQUIT: "QUIT", syscall.SIGUSR2: "USR2", syscall.SIGALRM: "ALRM",
	}[s]
}

// When only the shell is killed, what it has started does not go on without the lock.
func TestRestOfAKilledShellIsStopped(t *testing.T) {
	t.Parallel()
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), append([]string{"a"}, tree(file)...)...)...)
	pids := awaitTree(t, file)
	kill(pids[0], syscall.SIGKILL)
	p.want(128+9, "")
	gone(t, pids)
}

// Nobody would watch the lock any more.
func TestCommandDiesWithDmutex(t *testing.T) {
	t.Parallel()
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), append([]string{"a"}, tree(file)...)...)...)
	pids := awaitTree(t, file)
	p.signal(syscall.SIGKILL)
	await(t, "end of all that it has started", func() bool { return !lives(t, pids[0]) && !lives(t, pids[1]) })
}

func TestDaemonLeftBehindDoesNotKeepTheLock(t *testing.T) {
	t.Parallel()
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), "a", "--", "sh", "-c", "sleep 600 & echo $! >"+file)...)
	p.want(0, "")
	pid := awaitFile(t, file)
	defer kill(pid, syscall.SIGKILL)
	if !lives(t, pid) {
		t.Error("the daemon was stopped")
	}
	start(t, run(at(s), "-n", "a", "--", "true")...).want(0, "")
}
