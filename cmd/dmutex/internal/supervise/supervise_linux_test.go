package supervise_test

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/job"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/supervise"
)

// These times are so long that only the steps of a test stop or kill a job.
const (
	killAfter = time.Hour
	ttl       = 4 * time.Hour
)

// A test controls its job and its lock by creating these files.
const (
	commandFails = "command-fails"
	lockExpiring = "lock-expiring"
	lockEnded    = "lock-ended"
)

// TestMain lets the test binary also act as a guard or a supervisor. Each supervisor needs its own
// process, since a job reaps all children.
func TestMain(m *testing.M) {
	switch {
	case job.Guard(os.Args):
	case os.Args[0] == "supervisor":
		runSupervisor(os.Args[1])
	default:
		m.Run()
	}
}

func runSupervisor(script string) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	lock := &fakeLock{granted: time.Now()}
	j, err := job.Start("/bin/sh", []string{"sh", "-c", script}, os.Environ(), lock.granted.Add(ttl))
	if err != nil {
		panic(err)
	}
	supervise.Run(lock, j, signals, killAfter, func(job.Process) {})
}

// fakeLock is a lock whose end depends on the files in the current folder.
type fakeLock struct {
	granted time.Time
	asked   bool
}

func (*fakeLock) Lost() <-chan struct{} { return nil }
func (*fakeLock) Err() error            { return nil }

func (l *fakeLock) Until() time.Time {
	// Run derives the job's grace period from the first answer, so that must be the whole term.
	if !l.asked {
		l.asked = true
		return l.granted.Add(ttl)
	}
	if _, err := os.Stat(lockEnded); err == nil {
		return l.granted
	}
	if _, err := os.Stat(lockExpiring); err == nil {
		return l.granted.Add(killAfter / 2)
	}
	return l.granted.Add(ttl)
}

// scriptHead defines two shell functions. "after FILE" waits for a file. "count NAME [own-group]"
// starts a program that survives SIGTERM, and logs its counts of SIGCONT and SIGTERM to the file
// NAME. A stop of the job ends with SIGCONT, so the first count tells a test that the stop is over.
const scriptHead = `
trap : TERM
after() { until [ -e $1 ]; do sleep 0.01; done; }
count() {
	perl -e '
		setpgrp if $ARGV[1];
		($|, $stops, $terms) = (1, 0, 0);
		$SIG{CONT} = sub { $stops++ };
		$SIG{TERM} = sub { $terms++ };
		while (1) {
			$line = "$stops $terms\n";
			print $line if $line ne $last;
			$last = $line;
			select undef, undef, undef, 0.01;
		}' "$@" >$1 &
}
`

// testJob is a script under a supervisor.
type testJob struct {
	t          *testing.T
	supervisor *exec.Cmd
}

// startJob starts a script that runs the given steps, and then waits for the file commandFails.
// When the test is over, the lock ends, and that has to end the job.
func startJob(t *testing.T, steps string) testJob {
	t.Helper()
	j := testJob{t, &exec.Cmd{
		Path:        "/proc/self/exe",
		Args:        []string{"supervisor", scriptHead + steps + "; after " + commandFails + "; exit 1"},
		Dir:         t.TempDir(),
		Env:         append(os.Environ(), "GORACE=atexit_sleep_ms=0"),
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}}
	if err := j.supervisor.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		timeout := time.AfterFunc(time.Minute, func() { _ = j.supervisor.Process.Kill() })
		defer timeout.Stop()
		j.create(lockEnded)
		if err := j.supervisor.Wait(); err != nil {
			t.Errorf("the supervisor did not end with the lock: %v", err)
		}
	})
	return j
}

func (j testJob) create(file string) {
	j.t.Helper()
	if err := os.WriteFile(filepath.Join(j.supervisor.Dir, file), nil, 0o600); err != nil {
		j.t.Fatal(err)
	}
}

// terminate sends the supervisor SIGTERM, as an operator does.
func (j testJob) terminate() {
	j.t.Helper()
	if err := j.supervisor.Process.Signal(syscall.SIGTERM); err != nil {
		j.t.Fatal(err)
	}
}

// counts is how often the job was stopped while a program ran, and how many SIGTERMs the program
// got.
type counts struct{ stops, sigterms int }

// wantCounts waits until each program has reached the counts, and checks that it has not passed
// them.
func (j testJob) wantCounts(want counts, programs ...string) {
	j.t.Helper()
	for _, name := range programs {
		got, started := j.readCounts(name)
		for end := time.Now().Add(time.Minute); time.Now().Before(end); got, started = j.readCounts(name) {
			reached := got.stops >= want.stops && got.sigterms >= want.sigterms
			if started && reached {
				break
			}
			time.Sleep(5 * time.Millisecond)
		}
		if !started || got != want {
			j.t.Fatalf("%s: got %+v, want %+v; started: %t", name, got, want, started)
		}
	}
}

func (j testJob) readCounts(program string) (last counts, started bool) {
	log, _ := os.ReadFile(filepath.Join(j.supervisor.Dir, program)) // missing until the program starts
	for line := range strings.Lines(string(log)) {
		var c counts
		if _, err := fmt.Sscan(line, &c.stops, &c.sigterms); err == nil {
			last, started = c, true
		}
	}
	return last, started
}

func TestEachGroupGetsOneSIGTERMFromAStopAndALossOfTheLock(t *testing.T) {
	t.Parallel()
	j := startJob(t, "count program; count step own-group")
	j.wantCounts(counts{}, "program", "step")
	j.terminate()
	j.wantCounts(counts{sigterms: 1}, "program")
	j.wantCounts(counts{}, "step")
	j.create(commandFails)
	j.wantCounts(counts{stops: 1, sigterms: 1}, "program", "step")
	j.create(lockExpiring)
	j.wantCounts(counts{stops: 2, sigterms: 1}, "program", "step")
}

func TestEndOfTheCommandDoesNotRepeatTheLocksWarning(t *testing.T) {
	t.Parallel()
	j := startJob(t, "count program; count step own-group; after next; count late own-group")
	j.wantCounts(counts{}, "program", "step")
	j.create(lockExpiring)
	j.wantCounts(counts{stops: 1, sigterms: 1}, "program", "step")
	j.create("next")
	j.wantCounts(counts{}, "late")
	j.create(commandFails)
	j.wantCounts(counts{stops: 2, sigterms: 1}, "program", "step")
	j.wantCounts(counts{stops: 1, sigterms: 1}, "late")
}

func TestSecondSIGTERMOfTheOperatorIsPassedOn(t *testing.T) {
	t.Parallel()
	j := startJob(t, "count program")
	j.wantCounts(counts{}, "program")
	j.terminate()
	j.wantCounts(counts{sigterms: 1}, "program")
	j.create(commandFails)
	j.wantCounts(counts{stops: 1, sigterms: 1}, "program")
	j.terminate()
	j.wantCounts(counts{stops: 1, sigterms: 2}, "program")
}

func TestEndOfTheLockWarnsABusyGroupWhileTheCommandRuns(t *testing.T) {
	t.Parallel()
	j := startJob(t, "count program")
	j.wantCounts(counts{}, "program")
	j.terminate()
	j.wantCounts(counts{sigterms: 1}, "program")
	j.create(lockExpiring)
	j.wantCounts(counts{stops: 1, sigterms: 2}, "program")
}

func TestGroupGetsSIGTERMAgainAfterItsCleanUp(t *testing.T) {
	t.Parallel()
	// The operator's SIGTERM ends sleep, and the script goes on to start the helper.
	j := startJob(t, `sh -c 'echo 0 0 >first; exec sleep 600'; count helper`)
	j.wantCounts(counts{}, "first")
	j.terminate()
	j.wantCounts(counts{}, "helper")
	j.create(commandFails)
	j.wantCounts(counts{stops: 1, sigterms: 1}, "helper")
}
