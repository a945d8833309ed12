package kubetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"
)

// Process is a server of the cluster.
type Process struct {
	program, logPath string
	args             []string
	checkReady       func() error

	cmd    *exec.Cmd
	exited chan struct{}
}

// Kill ends the server by SIGKILL.
func (p *Process) Kill() {
	if p.cmd != nil {
		_ = p.cmd.Process.Kill()
		<-p.exited
		p.cmd = nil
	}
}

// Restart starts a server that was killed, with its data and at its address, and waits until it is
// ready.
func (p *Process) Restart(t testing.TB) {
	t.Helper()
	log, err := os.Create(p.logPath)
	must(t, err)
	defer log.Close()
	cmd := exec.Command(p.program, p.args...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = []string{}, log, log, endWithParent()
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait()
	}()
	must(t, <-started)
	p.cmd, p.exited = cmd, exited

	limit := time.After(waitLimit)
	for err = p.checkReady(); err != nil; err = p.checkReady() {
		select {
		case <-time.After(100 * time.Millisecond):
			continue
		case <-exited:
		case <-limit:
		}
		text, _ := os.ReadFile(p.logPath)
		t.Fatalf("%s did not start: %v\n%s", filepath.Base(p.program), err, text[max(0, len(text)-4000):])
	}
}

// findProgram returns the path of a program that scripts/servers-heavy.sh has fetched, or that is
// on PATH.
func findProgram(t testing.TB, program string) string {
	t.Helper()
	cache, _ := os.UserCacheDir()
	for _, name := range []string{filepath.Join(cache, "distmutex", "servers-1", "bin", program), program} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	missing := t.Skipf
	if os.Getenv("DISTMUTEX_REQUIRE_SERVERS") == "1" {
		missing = t.Fatalf
	}
	missing("not checked on Kubernetes: %s was not found; run scripts/servers-heavy.sh", program)
	return ""
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
