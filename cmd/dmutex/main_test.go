//go:build unix

package main

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// dmutexPath is the path of a link to this test binary, which acts as dmutex when it is called by
// that name. So the tests can run dmutex as a separate process, with any environment, and under the
// race detector.
var dmutexPath string

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "dmutex" {
		main()
		return
	}
	os.Exit(runWithDmutexLink(m))
}

func runWithDmutexLink(m *testing.M) int {
	// Install a handler for SIGHUP. Under nohup this process starts with SIGHUP ignored, and the
	// programs that the tests start would inherit that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	dir, err := os.MkdirTemp("", "dmutex")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	self, err := os.Executable()
	if err != nil {
		panic(err)
	}
	dmutexPath = filepath.Join(dir, "dmutex")
	if err := os.Symlink(self, dmutexPath); err != nil {
		panic(err)
	}
	return m.Run()
}

// process is a dmutex that a test has started.
type process struct {
	*exec.Cmd
	t              *testing.T
	stdout, stderr outputFile
	ended          chan struct{}
}

// outputFile collects what a process prints. It is not a pipe: a daemon that outlives the process
// would keep a pipe open, and a time limit on reading would lose output when the test stalls.
type outputFile struct{ path string }

// create returns the file for the process. The caller closes it once the process has started.
func (o *outputFile) create(t *testing.T) *os.File {
	t.Helper()
	o.path = filepath.Join(t.TempDir(), "output")
	f, err := os.OpenFile(o.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func (o *outputFile) String() string {
	text, _ := os.ReadFile(o.path)
	return string(text)
}

// startDmutex runs dmutex as cron does: without a terminal, and with next to no environment.
func startDmutex(t *testing.T, args ...string) *process {
	t.Helper()
	return startWithEnv(t, []string{"PATH=/usr/bin:/bin"}, args...)
}

// startWithEnv is like startDmutex, but uses the environment env.
func startWithEnv(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	p := &process{Cmd: exec.Command(dmutexPath, args...), t: t}
	p.Env = env
	p.mustStart()
	return p
}

func (p *process) mustStart() {
	p.t.Helper()
	p.ended = make(chan struct{})
	p.SysProcAttr = cmp.Or(p.SysProcAttr, new(syscall.SysProcAttr))
	p.SysProcAttr.Setsid = true
	stdout, stderr := p.stdout.create(p.t), p.stderr.create(p.t)
	defer stdout.Close()
	defer stderr.Close()
	p.Stdout, p.Stderr = stdout, stderr
	if err := p.Start(); err != nil {
		p.t.Fatal(err)
	}
	go func() {
		_ = p.Wait()
		close(p.ended)
	}()
	p.t.Cleanup(func() {
		_ = p.Process.Kill()
		<-p.ended
	})
}

// awaitExitCode waits for the process to end, and returns its exit code.
func (p *process) awaitExitCode() int {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(time.Minute):
		p.t.Fatalf("dmutex %q has not ended after a minute", p.Args[1:])
	}
	return p.ProcessState.ExitCode()
}

// wantExit checks the exit code, and that stderr contains said. If said is empty, stderr must be
// empty too.
func (p *process) wantExit(code int, said string) {
	p.t.Helper()
	if got := p.awaitExitCode(); got != code {
		p.t.Errorf("dmutex %q: exit code %d, want %d; it said %q", p.Args[1:], got, code, &p.stderr)
	}
	if got := p.stderr.String(); !strings.Contains(got, said) || said == "" && got != "" {
		p.t.Errorf("dmutex %q said %q, want %q", p.Args[1:], got, said)
	}
}

func (p *process) signal(s os.Signal) {
	p.t.Helper()
	if err := p.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// skipIfShort skips a test that is too slow for -short.
func skipIfShort(t *testing.T) {
	t.Helper()
	effort.Full(t, "a slow test of dmutex")
}

// startRedis starts a server for a test that needs no particular version.
func startRedis(t *testing.T) *redistest.Server {
	return redistest.StartNew(t, redistest.Flavours()[0])
}

func backendFlags(servers ...*redistest.Server) (flags []string) {
	for _, s := range servers {
		flags = append(flags, "--backend", "redis://"+s.Addr)
	}
	return flags
}

// runArgs returns the arguments for dmutex run: the backend's flags, followed by args.
func runArgs(flags []string, args ...string) []string {
	return append(append([]string{"run"}, flags...), args...)
}

// startCommand starts a dmutex command other than run, with the backend's flags.
func startCommand(t *testing.T, name string, flags []string, args ...string) *process {
	t.Helper()
	return startDmutex(t, append(append([]string{name}, flags...), args...)...)
}

// await waits until the condition is true.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("no %s after a minute", what)
		}
	}
}

// awaitFile waits until a command has written a whole line to a file, and returns that.
func awaitFile(t *testing.T, path string) (line string) {
	t.Helper()
	await(t, "line in "+filepath.Base(path), func() bool {
		text, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		var whole bool
		line, _, whole = strings.Cut(string(text), "\n")
		return whole
	})
	return line
}
