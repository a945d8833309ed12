// Package examples_test runs the examples as processes, on real servers.
package examples_test

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// outputLine is one line that a host has printed.
type outputLine struct{ host, text string }

var outputLinePattern = regexp.MustCompile(`^\S+ host (\d+): (.*)$`)

// Three processes run each example against one server, and one of them is killed while it works.
// The others must take over its work.
func TestExamplesOutliveAKill(t *testing.T) {
	effort.Full(t, "the examples after a kill")
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	programs := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", programs, "./...").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for name, hasProgressed := range map[string]func(after []outputLine) bool{
		"cron":   hasSeveralLines,
		"leader": hasSeveralLines,       // only a new leader prints anything
		"pool":   hasTwoConcurrentCalls, // the killed host's slot is in use again
		// Another host has to accept the killed host's unfinished order again.
		"orders": hasSeveralLines,
		// The killed host held two of the three accounts. Each transfer needs two, so any new
		// transfer shows that another host has taken over a lock.
		"transfer": hasSeveralLines,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantProgressAfterKill(t, filepath.Join(programs, name), redistest.StartNew(t, f).Addr, hasProgressed)
		})
	}
}

func wantProgressAfterKill(t *testing.T, program, server string, hasProgressed func([]outputLine) bool) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	folder := t.TempDir() // holds the shared ledger
	hosts := map[string]*exec.Cmd{}
	for range 3 {
		cmd := exec.CommandContext(ctx, program, "-redis", server)
		cmd.Env = append(os.Environ(), "TMPDIR="+folder)
		cmd.Stdout, cmd.Stderr = in, t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		hosts[pidOf(cmd)] = cmd
	}
	in.Close()

	said := bufio.NewScanner(out)
	next := func() outputLine {
		for said.Scan() {
			if m := outputLinePattern.FindStringSubmatch(said.Text()); m != nil {
				return outputLine{m[1], m[2]}
			}
		}
		t.Fatalf("the hosts ended: %v", ctx.Err())
		return outputLine{}
	}
	victim := next().host
	if err := hosts[victim].Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = hosts[victim].Wait()
	delete(hosts, victim)
	var after []outputLine
	for !hasProgressed(after) {
		if l := next(); l.host != victim {
			after = append(after, l)
		}
	}

	for _, cmd := range hosts {
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			t.Error(err)
		}
	}
	_, _ = io.Copy(io.Discard, out)
	for _, cmd := range hosts {
		if err := cmd.Wait(); err != nil {
			t.Errorf("a host that was interrupted: %v", err)
		}
	}
}

func hasSeveralLines(after []outputLine) bool { return len(after) >= 3 }

func hasTwoConcurrentCalls(after []outputLine) bool {
	calls := 0
	for _, l := range after {
		calls += strings.Count(l.text, "begins") - strings.Count(l.text, "ends")
		if calls == 2 {
			return true
		}
	}
	return false
}

func pidOf(cmd *exec.Cmd) string { return strconv.Itoa(cmd.Process.Pid) }
