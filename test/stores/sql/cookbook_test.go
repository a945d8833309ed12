package sql_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// programDir is the folder of the cookbook's programs. TestMain removes it.
var programDir string

// buildPrograms builds the example programs, and replaces only their function that opens the
// backend.
var buildPrograms = sync.OnceValue(func() (err error) {
	if programDir, err = os.MkdirTemp("", "distmutex-cookbook-"); err != nil {
		return err
	}
	overlay := filepath.Join(programDir, "overlay.json")
	text, _ := json.Marshal(map[string]map[string]string{"Replace": {"../../../examples/internal/hosts/open.go": "testdata/open.go"}})
	if err := os.WriteFile(overlay, text, 0o600); err != nil {
		return err
	}
	args := []string{"build", "-overlay", overlay, "-ldflags=-s -w", "-o", programDir}
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		// Use -race if this test does, so that the build reuses the SQLite package that is already
		// compiled.
		args = append(args, "-race")
	}
	for _, name := range []string{"cron", "leader", "pool"} {
		args = append(args, "github.com/distmutex/distmutex/examples/"+name)
	}
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
})

// outputLine is what a process has printed.
type outputLine struct {
	pid  int
	text string
}

// Three processes run each example program. The first process that starts working is killed, and
// the others must take over.
func testCookbook(t *testing.T, d *database) {
	must(t, buildPrograms())
	t.Run("cron", func(t *testing.T) {
		t.Parallel()
		done := map[string]bool{}
		d.runAndKillOne(t, "cron", func(l outputLine, _ bool) bool {
			// Count a repeated job as an error only within MinHold, which is half a second. A
			// process that comes later than that may run the job again.
			now := time.Now()
			inMinHold := strings.HasSuffix(l.text, now.Format(time.TimeOnly)) && now.Nanosecond() < int(450*time.Millisecond)
			if done[l.text] && inMinHold {
				t.Errorf("a second process %s", l.text)
			}
			done[l.text] = true
			return len(done) > 4
		})
	})
	t.Run("leader", func(t *testing.T) {
		t.Parallel()
		var last outputLine
		var token int64
		successors := 0
		d.runAndKillOne(t, "leader", func(l outputLine, killed bool) bool {
			var next int64
			if _, err := fmt.Sscanf(l.text, "leads with token %d", &next); err != nil {
				return false
			}
			if next < token || next == token && l.pid != last.pid {
				t.Errorf("%+v after %+v", l, last)
			}
			if last, token = l, next; !killed {
				successors++
			}
			return successors == 3
		})
	})
	t.Run("pool", func(t *testing.T) {
		t.Parallel()
		calls, full := 0, 0
		d.runAndKillOne(t, "pool", func(l outputLine, killed bool) bool {
			if !killed {
				calls += strings.Count(l.text, "begins") - strings.Count(l.text, "ends")
			}
			// Two calls at once show that the killed process's slot is in use again.
			if calls == 2 {
				full++
			}
			return full == 3
		})
	})
}

var outputLinePattern = regexp.MustCompile(`^\S+ host (\d+): (.*)$`)

// runAndKillOne starts three processes of program, and kills the first that prints a line. It
// passes each output line to isDone until isDone returns true. The argument killed says whether the
// line came from the killed process.
func (d *database) runAndKillOne(t *testing.T, program string, isDone func(l outputLine, killed bool) bool) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitLimit)
	defer cancel()
	out, in, err := os.Pipe()
	must(t, err)
	defer out.Close()
	processes := map[int]*exec.Cmd{}
	for range 3 {
		cmd := exec.CommandContext(ctx, filepath.Join(programDir, program), "-redis", d.driver+" "+d.dsn)
		cmd.Stdout, cmd.Stderr = in, t.Output()
		must(t, cmd.Start())
		processes[cmd.Process.Pid] = cmd
	}
	in.Close()

	victim, finished := 0, false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		m := outputLinePattern.FindStringSubmatch(lines.Text())
		if m == nil || finished {
			continue
		}
		pid, _ := strconv.Atoi(m[1])
		if victim == 0 {
			victim = pid
			must(t, processes[victim].Process.Kill())
		}
		if finished = isDone(outputLine{pid, m[2]}, pid == victim); finished {
			for _, cmd := range processes {
				_ = cmd.Process.Signal(os.Interrupt)
			}
		}
	}
	if !finished {
		t.Errorf("the processes ended without taking over the work: %v", ctx.Err())
	}
	for pid, cmd := range processes {
		if err := cmd.Wait(); err != nil && pid != victim {
			t.Errorf("a surviving process: %v", err)
		}
	}
}
