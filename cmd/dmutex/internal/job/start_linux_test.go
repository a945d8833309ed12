package job

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestMain lets the test binary also act as a guard, as a dmutex that stops itself, or as a dmutex
// that gets a signal while it starts a job.
func TestMain(m *testing.M) {
	switch {
	case Guard(os.Args):
	case os.Args[0] == "stopper":
		runSelfStoppingChild(os.Args[1])
	case os.Args[0] == "starter":
		signal, _ := strconv.Atoi(os.Args[1])
		term, _ := time.ParseDuration(os.Args[2])
		afterFork = func() {
			_, _ = os.Stdin.Read(make([]byte, 1)) // blocks until the job runs
			_ = syscall.Kill(os.Getpid(), syscall.Signal(signal))
			time.Sleep(time.Hour)
		}
		if _, err := Start("/bin/sh", []string{"sh", "-c", os.Args[3]}, os.Environ(), time.Now().Add(term)); err != nil {
			panic(err)
		}
	default:
		m.Run()
	}
}

func TestJobIsKilledIfDmutexDiesOrStopsDuringStart(t *testing.T) {
	for name, c := range map[string]struct {
		signal syscall.Signal
		term   string
	}{
		"killed":  {syscall.SIGKILL, "1h"},
		"stopped": {syscall.SIGSTOP, "500ms"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			output, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer output.Close()
			starter := &exec.Cmd{
				Path:        "/proc/self/exe",
				Args:        []string{"starter", strconv.Itoa(int(c.signal)), c.term, "setsid sleep 600 & echo $$ $!; exec sleep 600"},
				Stdout:      w,
				SysProcAttr: &syscall.SysProcAttr{Setsid: true},
			}
			input, err := starter.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := starter.Start(); err != nil {
				t.Fatal(err)
			}
			defer starter.Wait()
			defer starter.Process.Kill()
			w.Close()
			_ = output.SetReadDeadline(time.Now().Add(20 * time.Second))
			line, err := bufio.NewReader(output).ReadString('\n')
			if err != nil && c.signal == syscall.SIGSTOP {
				t.Skip("not checked: the lock ended before the job began")
			} else if err != nil {
				t.Fatal(err)
			}
			input.Close()
			end := time.Now().Add(time.Minute)
			for field := range strings.FieldsSeq(line) {
				pid, _ := strconv.Atoi(field)
				for _, lives := readProcess(pid); lives; _, lives = readProcess(pid) {
					if time.Sleep(10 * time.Millisecond); time.Now().After(end) {
						t.Errorf("process %d of the job lives on", pid)
						_ = syscall.Kill(pid, syscall.SIGKILL)
						break
					}
				}
			}
		})
	}
}

func TestGuardKillsAJobThatStartsAfterTheLockHasEnded(t *testing.T) {
	g := startGuard(false)
	if g == nil {
		t.Fatal("no guard was started")
	}
	defer syscall.Wait4(g.pid, nil, 0, nil)
	defer syscall.Kill(g.pid, syscall.SIGKILL)
	defer g.pipe.Close()
	mark := fmt.Sprintf("DMUTEX_JOB_%d=%d", os.Getpid(), monotonicNow())
	g.send(guardMessage{Tree: &processTree{Starting: true, Mark: mark}, Deadline: monotonicNow()})
	// Start two processes in turn. The first one's death shows that the guard has acted on the
	// deadline, so the second is sure to start after that.
	for _, which := range []string{"first", "second"} {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		command := exec.CommandContext(ctx, "sleep", "600")
		command.Env = []string{mark}
		if err := command.Start(); err != nil {
			t.Fatal(err)
		}
		if err := command.Wait(); ctx.Err() != nil {
			t.Fatalf("the guard has not killed the %s process: %v", which, err)
		}
	}
}

func TestSendDoesNotBlockWhenTheGuardsPipeIsFull(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	g := &guard{pipe: w}
	for range 10_000 { // more than the pipe holds
		g.send(guardMessage{})
	}
	w.Close()
	sent, _ := io.ReadAll(r)
	if rest := strings.ReplaceAll(string(sent), `{"Tree":null,"Deadline":0}`+"\n", ""); len(sent) == 0 || rest != "" {
		t.Errorf("got %d bytes with the rest %q, want whole orders", len(sent), rest)
	}
}
