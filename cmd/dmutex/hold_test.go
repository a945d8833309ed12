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

// lateStop is for a job that has to survive a short term. A renewal is due after a third of the term,
// so with this flag and --ttl 2s it may be more than a second late.
const lateStop = "--kill-after=50ms"

func TestQuickJobDoesNotRunAgainOnAHostWhoseClockIsLate(t *testing.T) {
	if ranApart(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := server(t)
	start(t, run(at(s), "-n", "--ttl", "2s", lateStop, "--min-hold", "1h", "a", "--", "sh", "-c", "exit 4")...).want(4, "")
	pastTheTerm := time.After(2200 * time.Millisecond)

	// A job that was stopped by a signal keeps its lock too.
	file := filepath.Join(t.TempDir(), "pid")
	first := start(t, run(at(s), append([]string{"--min-hold", "1h", "b"}, tree(file)...)...)...)
	awaitTree(t, file)
	first.signal(syscall.SIGTERM)
	first.want(128+15, "")
	says(t, printed(t, "status", "--backend", "redis://"+s.Addr, "b"), `b  held, by sh \(process .*, parked$`)

	// The term is longer than this --min-hold, and must not keep the lock instead.
	start(t, run(at(s), "--ttl", "30s", "--min-hold", "1s", "c", "--", "true")...).want(0, "")
	start(t, run(at(s), "-w", "20", "c", "--", "true")...).want(0, "")

	<-pastTheTerm
	start(t, run(at(s), "-n", "a", "--", "echo", "again")...).want(75, "")
	if left := s.Client().PTTL(t.Context(), "a").Val(); left < 55*time.Minute || left > time.Hour+time.Minute {
		t.Errorf("the lock lasts for %v, want the rest of an hour", left)
	}
}

// Otherwise the rest of the term would keep out the job's next run.
func TestLockOfAStoppedJobIsFreeWhenMinHoldEnds(t *testing.T) {
	long(t)
	t.Parallel()
	flags := at(server(t))
	start(t, run(flags, "--max-hold", "8", "--kill-after", "4", "--min-hold", "7", "a", "--", "sleep", "600")...).want(76, "sleep was stopped")
	start(t, run(flags, "-n", "a", "--", "true")...).want(0, "")
}

// Otherwise a systemd timer would skip its runs for all of --min-hold.
func TestDmutexExitsWhenMinHoldHasEndedEarly(t *testing.T) {
	long(t)
	t.Parallel()
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), "--ttl", "3s", lateStop, "--min-hold", "1h", "a", "--",
		"sh", "-c", "echo $$ >"+file+"; while [ -e "+file+" ]; do sleep 0.05; done")...)
	awaitFile(t, file)
	s.Kill()
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if p.code() != 76 { // after a stall the lock ends before the job
		p.want(0, "--min-hold has ended early")
	}
}

func TestMinHoldKeepsDmutexRunningOnFileLocks(t *testing.T) {
	if ranApart(t) {
		return
	}
	flags := []string{"--backend", "file://" + t.TempDir()}
	file := filepath.Join(t.TempDir(), "pid")
	first := start(t, run(flags, "--ttl", "2s", "--min-hold", "1h", "a", "--", "sh", "-c", "echo $$ >"+file+"; exit 4")...)
	awaitFile(t, file)
	time.Sleep(2500 * time.Millisecond) // past the term
	start(t, run(flags, "-n", "a", "--", "true")...).want(75, "")

	// The job was too short to be described, but only its dmutex can end the lock.
	holder := fmt.Sprintf("sh (process %d)", first.Process.Pid)
	await(t, "holder in the list", func() bool { return strings.Contains(printed(t, "list", flags[0], flags[1]), holder) })
	first.signal(syscall.SIGTERM)
	first.want(4, "")
}

func TestLockLastsAsLongAsTheJob(t *testing.T) {
	if ranApart(t) {
		return
	}
	s := server(t)
	file := filepath.Join(t.TempDir(), "pid")
	p := start(t, run(at(s), append([]string{"--ttl", "3s", lateStop, "a"}, tree(file)...)...)...)
	pids := awaitTree(t, file)
	for began := time.Now(); time.Since(began) < 4500*time.Millisecond; {
		start(t, run(at(s), "-n", "a", "--", "true")...).want(75, "")
	}
	if !lives(t, pids[1]) {
		t.Error("the job was stopped")
	}
	p.signal(syscall.SIGTERM)
	p.code()
}

// Otherwise a restart at the wrong moment drops a job on all hosts.
func TestServerThatRestartsIsWaitedFor(t *testing.T) {
	t.Parallel()
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := server(t)
	s.Kill()
	var all []*process
	for _, flag := range []string{"--no-wait", "--wait=30s", "--patience=30s"} {
		all = append(all, start(t, run(at(s), flag, "lock"+flag, "--", "true")...))
	}
	time.Sleep(300 * time.Millisecond) // all have tried by then; if not, they find the server up
	s.Restart()
	for _, p := range all {
		p.want(0, "")
	}
}

// The server has granted the lock, and the replies are lost for a while. A host that took this lock
// for another's would skip the job, as all other hosts do.
func TestJobRunsThoughRepliesAreLost(t *testing.T) {
	t.Parallel()
	s := server(t)
	start(t, run(at(s), "warm-up", "--", "true")...).want(0, "") // the server knows the scripts now
	proxy := redistest.NewProxy(t, s.Addr)
	var lost <-chan struct{}
	for range 3 { // as many as TryLock sends
		lost = proxy.LoseReply(1, "nightly")
	}
	for range 30 {
		proxy.LoseRequest(1, "distmutex:1:line") // releases
	}
	p := start(t, "run", "--backend", "redis://"+proxy.Addr, "-n", "nightly", "--", "echo", "ran")
	p.want(0, "")
	select {
	case <-lost:
	default:
		t.Error("the replies were not lost")
	}
	if got := p.stdout.String(); got != "ran\n" {
		t.Errorf("the job said %q, want one run", got)
	}
}
