//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// shortKillAfterFlag keeps dmutex from stopping a job with a short TTL just because a renewal is
// late. A renewal is due after a third of the TTL. With this flag and --ttl 2s, the job survives a
// renewal that is more than a second late.
const shortKillAfterFlag = "--kill-after=50ms"

func TestQuickJobDoesNotRunAgainOnAHostWhoseClockIsLate(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := startRedis(t)
	startDmutex(t, runArgs(backendFlags(s), "-n", "--ttl", "2s", shortKillAfterFlag, "--min-hold", "1h", "a", "--", "sh", "-c", "exit 4")...).wantExit(4, "")
	pastTheTerm := time.After(2200 * time.Millisecond)

	// A job that was stopped by a signal keeps its lock too.
	file := filepath.Join(t.TempDir(), "pid")
	first := startDmutex(t, runArgs(backendFlags(s), append([]string{"--min-hold", "1h", "b"}, nestedShellsJob(file)...)...)...)
	awaitShellPIDs(t, file)
	first.signal(syscall.SIGTERM)
	first.wantExit(128+15, "")
	wantLines(t, outputOf(t, "status", "--backend", "redis://"+s.Addr, "b"), `b  held, by sh \(process .*, parked$`)

	// The lock must end with --min-hold, although the term is longer.
	startDmutex(t, runArgs(backendFlags(s), "--ttl", "30s", "--min-hold", "1s", "c", "--", "true")...).wantExit(0, "")
	startDmutex(t, runArgs(backendFlags(s), "-w", "20", "c", "--", "true")...).wantExit(0, "")

	<-pastTheTerm
	startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "echo", "again")...).wantExit(75, "")
	if left := s.Client().PTTL(t.Context(), "a").Val(); left < 55*time.Minute || left > time.Hour+time.Minute {
		t.Errorf("the lock lasts for %v, want the rest of an hour", left)
	}
}

// The lock of a stopped job must be free when --min-hold ends. If it lasted for the rest of its
// term, it would block the job's next run.
func TestLockOfAStoppedJobIsFreeWhenMinHoldEnds(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	flags := backendFlags(startRedis(t))
	startDmutex(t, runArgs(flags, "--max-hold", "8", "--kill-after", "4", "--min-hold", "7", "a", "--", "sleep", "600")...).wantExit(76, "sleep was stopped")
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(0, "")
}

// dmutex must exit if it loses the lock during --min-hold. If it kept running, a systemd timer
// would skip its runs for all of --min-hold.
func TestDmutexExitsWhenMinHoldHasEndedEarly(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), "--ttl", "3s", shortKillAfterFlag, "--min-hold", "1h", "a", "--",
		"sh", "-c", "echo $$ >"+file+"; while [ -e "+file+" ]; do sleep 0.05; done")...)
	awaitFile(t, file)
	s.Kill()
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	// Accept exit code 76 too: if the machine stalls, the lock is lost before the job ends.
	if p.awaitExitCode() != 76 {
		p.wantExit(0, "--min-hold has ended early")
	}
}

func TestMinHoldKeepsDmutexRunningOnFileLocks(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	flags := []string{"--backend", "file://" + t.TempDir()}
	file := filepath.Join(t.TempDir(), "pid")
	first := startDmutex(t, runArgs(flags, "--ttl", "2s", "--min-hold", "1h", "a", "--", "sh", "-c", "echo $$ >"+file+"; exit 4")...)
	awaitFile(t, file)
	time.Sleep(2500 * time.Millisecond) // past the term
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(75, "")

	// The list must name the holder even though the job was very short, since stopping that dmutex
	// process is the only way to free the lock.
	holder := fmt.Sprintf("sh (process %d)", first.Process.Pid)
	await(t, "holder in the list", func() bool { return strings.Contains(outputOf(t, "list", flags[0], flags[1]), holder) })
	first.signal(syscall.SIGTERM)
	first.wantExit(4, "")
}

func TestLockLastsAsLongAsTheJob(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := startDmutex(t, runArgs(backendFlags(s), append([]string{"--ttl", "3s", shortKillAfterFlag, "a"}, nestedShellsJob(file)...)...)...)
	pids := awaitShellPIDs(t, file)
	for began := time.Now(); time.Since(began) < 4500*time.Millisecond; {
		startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "true")...).wantExit(75, "")
	}
	if !isAlive(t, pids[1]) {
		t.Error("the job was stopped")
	}
	p.signal(syscall.SIGTERM)
	p.awaitExitCode()
}

// dmutex waits for a server that is restarting. Otherwise a restart at the wrong moment would make
// all hosts skip a job.
func TestServerThatRestartsIsWaitedFor(t *testing.T) {
	t.Parallel()
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := startRedis(t)
	s.Kill()
	var all []*process
	for _, flag := range []string{"--no-wait", "--wait=30s", "--patience=30s"} {
		all = append(all, startDmutex(t, runArgs(backendFlags(s), flag, "lock"+flag, "--", "true")...))
	}
	// Give all the processes time to fail once. A slower one just finds the server up.
	time.Sleep(300 * time.Millisecond)
	s.Restart()
	for _, p := range all {
		p.wantExit(0, "")
	}
}

// The server has granted the lock, but the replies are lost for a while. If the host concluded that
// another host holds the lock, it would skip the job, and so would all other hosts.
func TestJobRunsThoughRepliesAreLost(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	// A first run loads the scripts into the server.
	startDmutex(t, runArgs(backendFlags(s), "warm-up", "--", "true")...).wantExit(0, "")
	proxy := redistest.NewProxy(t, s.Addr)
	var lost <-chan struct{}
	for range 3 { // the number of requests that TryLock sends
		lost = proxy.LoseReply(1, "nightly")
	}
	for range 30 {
		proxy.LoseRequest(1, "distmutex:1:line") // matches the releases
	}
	p := startDmutex(t, "run", "--backend", "redis://"+proxy.Addr, "-n", "nightly", "--", "echo", "ran")
	p.wantExit(0, "")
	select {
	case <-lost:
	default:
		t.Error("the replies were not lost")
	}
	if got := p.stdout.String(); got != "ran\n" {
		t.Errorf("the job said %q, want one run", got)
	}
}
