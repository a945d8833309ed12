//go:build unix

package command

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// waitLimit is how long any step may take. It is generous, since the machine may be busy.
const waitLimit = 2 * time.Minute

var buildDir string

func TestMain(m *testing.M) {
	var err error
	if buildDir, err = os.MkdirTemp("", "distmutex-stores-"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(buildDir)
	m.Run()
}

// buildDmutex builds dmutex once. It uses the race detector if this test does, so that no package
// is compiled a second time.
var buildDmutex = sync.OnceValues(func() (string, error) {
	path := filepath.Join(buildDir, "dmutex")
	args := []string{"build", "-buildvcs=false", "-ldflags=-s -w", "-o", path}
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		args = append(args, "-race")
	}
	if out, err := exec.Command("go", append(args, "../../../cmd/dmutex")...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("building dmutex: %w\n%s", err, out)
	}
	return path, nil
})

// host simulates a machine with its own working directory, and starts dmutex there as cron would.
type host struct {
	t       *testing.T
	program string
	dir     string
	env     []string
}

// testSecret is part of every password, token and key that a test makes up. No process may print
// it.
const testSecret = "s3cr3t"

// newHost returns a host that inherits no environment variable, and on which no client finds a
// default server. It waits until dmutex is built, which can take minutes, so that the build does
// not count against a later time limit.
func newHost(t *testing.T, url string, env ...string) host {
	program, err := buildDmutex()
	must(t, err)
	dir := t.TempDir()
	return host{t, program, dir, append([]string{
		"PATH=/usr/bin:/bin", "HOME=" + dir, "KUBECONFIG=" + filepath.Join(dir, "no-kubeconfig"), "AWS_EC2_METADATA_DISABLED=true",
		"GORACE=atexit_sleep_ms=0", "DMUTEX_BACKEND=" + url,
	}, env...)}
}

// withEnv returns the host with more variables, which replace those of the same name.
func (h host) withEnv(env ...string) host {
	h.env = slices.Concat(h.env, env)
	return h
}

// withURL returns the host with another URL.
func (h host) withURL(url string) host { return h.withEnv("DMUTEX_BACKEND=" + url) }

// writeFile creates a file in the host's folder, and returns its path.
func (h host) writeFile(name, text string) string {
	h.t.Helper()
	path := filepath.Join(h.dir, name)
	must(h.t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(h.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// readLines returns the whole lines of a file in the host's folder, or none if it does not exist.
func (h host) readLines(name string) []string {
	text, _ := os.ReadFile(filepath.Join(h.dir, name))
	all := strings.Split(string(text), "\n")
	return all[:len(all)-1]
}

func (h host) awaitLine(name string) string {
	h.t.Helper()
	waitFor(h.t, "line in "+name, func() bool { return len(h.readLines(name)) > 0 })
	return h.readLines(name)[0]
}

func (h host) start(args ...string) *dmutexProcess { return h.startWithWrapper(nil, args...) }

// startWithWrapper starts dmutex with args through the command wrapper, or directly if wrapper is
// nil.
func (h host) startWithWrapper(wrapper []string, args ...string) *dmutexProcess {
	h.t.Helper()
	args = slices.Concat(wrapper, []string{h.program}, args)
	p := &dmutexProcess{Cmd: exec.Command(args[0], args[1:]...), t: h.t, ended: make(chan struct{})}
	p.Dir, p.Env, p.Stdout, p.Stderr = h.dir, h.env, p.stdout.create(h.t), p.stderr.create(h.t)
	p.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	must(h.t, p.Start())
	go func() {
		_ = p.Wait()
		close(p.ended)
	}()
	h.t.Cleanup(func() {
		p.kill()
		if all := p.stdout.String() + p.stderr.String(); strings.Contains(all, testSecret) {
			h.t.Errorf("dmutex %q has printed a secret: %s", p.Args[1:], all)
		}
	})
	return p
}

// mustRun runs dmutex, which has to succeed with nothing on stderr, and returns its output.
func (h host) mustRun(args ...string) string {
	h.t.Helper()
	return h.start(args...).wantExit(0, "")
}

// timeoutPattern matches the messages that dmutex prints when a server does not answer in time.
var timeoutPattern = regexp.MustCompile(`no answer (within|in time)|i/o timeout`)

// mustRunWithRetry is like mustRun, but repeats the command after a server time-out, so the command
// must be safe to repeat. A node of a quorum has only a second to answer, which a busy machine can
// exceed.
func (h host) mustRunWithRetry(args ...string) string {
	h.t.Helper()
	return h.mustRunWithRetryAndStderr("", args...)
}

// mustRunWithRetryAndStderr is like mustRunWithRetry, but the command has to print wantStderr on
// stderr.
func (h host) mustRunWithRetryAndStderr(wantStderr string, args ...string) string {
	h.t.Helper()
	var p *dmutexProcess
	waitFor(h.t, "answer in time", func() bool {
		p = h.start(args...)
		return p.awaitExitCode() != 69 || !timeoutPattern.MatchString(p.stderr.String()+p.stdout.String())
	})
	return p.wantExit(0, wantStderr)
}

// startWatch starts dmutex watch, and waits for its first line of output. If the server times out
// before that line, dmutex exits, and startWatch restarts dmutex.
func (h host) startWatch(args ...string) (p *dmutexProcess) {
	h.t.Helper()
	waitFor(h.t, "line from watch", func() bool {
		if p == nil || p.hasEnded() && timeoutPattern.MatchString(p.stderr.String()) {
			p = h.start(append([]string{"watch"}, args...)...)
		}
		return p.stdout.String() != "" || p.hasEnded() && !timeoutPattern.MatchString(p.stderr.String())
	})
	p.awaitOutput("\n")
	return p
}

// wantLockSucceeds checks that dmutex run works with these flags.
func (h host) wantLockSucceeds(flags ...string) {
	h.t.Helper()
	h.mustRun(slices.Concat([]string{"run"}, flags, []string{"a", "--", "true"})...)
}

// wantLockFails checks that dmutex run fails without waiting for a server, and does not run its
// command.
func (h host) wantLockFails(code int, wantStderr string, flags ...string) {
	h.t.Helper()
	if out := h.start(slices.Concat([]string{"run", "--patience", "1h"}, flags, []string{"a", "--", "echo", "ran"})...).wantExit(code, wantStderr); out != "" {
		h.t.Errorf("got %q, want no output", out)
	}
}

// wantDoctorReport runs dmutex doctor, and checks its exit code. Each pattern must match a finding
// in the report, which is a verdict followed by its text. If code is not zero, exactly one finding
// must have the verdict BROKEN.
func (h host) wantDoctorReport(code int, patterns ...string) {
	h.t.Helper()
	var report string
	if code == 0 {
		waitFor(h.t, "end of the lock that a late server has granted", func() bool {
			report = h.mustRunWithRetry("doctor")
			return !strings.Contains(report, "another process has the lock")
		})
	} else {
		report = h.start("doctor").wantExit(code, "")
	}
	for _, pattern := range patterns {
		wantMatch(h.t, report, `(?m)^\S+ +`+pattern)
	}
	if code != 0 && strings.Count(report, "BROKEN") != 1 {
		h.t.Errorf("got\n%swant one verdict for one cause", report)
	}
}

// dmutexProcess is a dmutex that a test has started.
type dmutexProcess struct {
	*exec.Cmd
	t              *testing.T
	stdout, stderr outputFile
	ended          chan struct{}
}

func (p *dmutexProcess) kill() {
	_ = p.Process.Kill()
	<-p.ended
}

func (p *dmutexProcess) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// awaitOutput waits until the process's output matches pattern. It fails the test if the process
// exits.
func (p *dmutexProcess) awaitOutput(pattern string) {
	p.t.Helper()
	waitFor(p.t, fmt.Sprintf("%q from dmutex %q", pattern, p.Args[1:]), func() bool {
		if p.hasEnded() {
			p.t.Fatalf("dmutex %q has ended before it printed %q; it said %q", p.Args[1:], pattern, &p.stderr)
		}
		return regexp.MustCompile(pattern).MatchString(p.stdout.String())
	})
}

// awaitExitCode waits for the process to exit, and returns its exit code.
func (p *dmutexProcess) awaitExitCode() int {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(waitLimit):
		p.t.Fatalf("dmutex %q has not ended after %v; it said %q", p.Args[1:], waitLimit, &p.stderr)
	}
	return p.ProcessState.ExitCode()
}

// wantExit checks the exit code, and that stderr is a single dmutex message that contains
// wantStderr. If wantStderr is empty, stderr has to be empty. It returns stdout.
func (p *dmutexProcess) wantExit(code int, wantStderr string) string {
	p.t.Helper()
	if got := p.awaitExitCode(); got != code {
		p.t.Errorf("dmutex %q: exit code %d, want %d; it said %q and printed\n%s", p.Args[1:], got, code, &p.stderr, &p.stdout)
	}
	got := p.stderr.String()
	oneLine := strings.HasPrefix(got, "dmutex: ") && strings.Count(got, "\n") == 1
	if wantStderr == "" && got != "" || wantStderr != "" && !(oneLine && strings.Contains(got, wantStderr)) {
		p.t.Errorf("dmutex %q said %q, want %q", p.Args[1:], got, wantStderr)
	}
	return p.stdout.String()
}

// outputFile is a file that collects a process's output. With a pipe, reading could block, because
// a job that outlives dmutex would keep the pipe open. A time limit on such a read would lose
// output whenever the test stalls.
type outputFile struct{ path string }

func (o *outputFile) create(t *testing.T) *os.File {
	f, err := os.CreateTemp(buildDir, "output")
	must(t, err)
	t.Cleanup(func() { f.Close() })
	o.path = f.Name()
	return f
}

func (o *outputFile) String() string {
	text, _ := os.ReadFile(o.path)
	return string(text)
}

func waitFor(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for end, pause := time.Now().Add(waitLimit), 5*time.Millisecond; !condition(); pause = min(2*pause, time.Second) {
		if time.Now().After(end) {
			t.Fatalf("no %s after %v", what, waitLimit)
		}
		time.Sleep(pause)
	}
}

func wantMatch(t *testing.T, text, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(text) {
		t.Errorf("got\n%s\nwant a match of %s", text, pattern)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// skipIfShort skips a test that is too slow for -short.
func skipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("not checked with -short: dmutex on this store's server")
	}
}
