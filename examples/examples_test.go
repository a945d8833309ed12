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

// line is what a host says.
type line struct{ host, says string }

var format = regexp.MustCompile(`^\S+ host (\d+): (.*)$`)

// Three processes run each example on a server, and one of them is killed as it works: the others
// go on with its part.
func TestExamplesOutliveAKill(t *testing.T) {
	effort.Full(t, "the examples after a kill")
	programs := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", programs, "./...").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	for name, goesOn := range map[string]func(after []line) bool{
		"cron":     several,
		"leader":   several,   // only a new leader says anything
		"pool":     twoAtOnce, // so the slot of the dead one is in use again
		"orders":   several,   // what the dead one had accepted, or was shipping, is accepted again
		"transfer": several,   // each needs two of three accounts, and the dead one had two
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			outlivesAKill(t, filepath.Join(programs, name), redistest.Start(t, f, 1)[0].Addr, goesOn)
		})
	}
}

func outlivesAKill(t *testing.T, program, server string, goesOn func([]line) bool) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	folder := t.TempDir() // of the ledger
	hosts := map[string]*exec.Cmd{}
	for range 3 {
		cmd := exec.CommandContext(ctx, program, "-redis", server)
		cmd.Env = append(os.Environ(), "TMPDIR="+folder)
		cmd.Stdout, cmd.Stderr = in, t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		hosts[pid(cmd)] = cmd
	}
	in.Close()

	said := bufio.NewScanner(out)
	next := func() line {
		for said.Scan() {
			if m := format.FindStringSubmatch(said.Text()); m != nil {
				return line{m[1], m[2]}
			}
		}
		t.Fatalf("the hosts ended: %v", ctx.Err())
		return line{}
	}
	victim := next().host
	if err := hosts[victim].Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = hosts[victim].Wait()
	delete(hosts, victim)
	var after []line
	for !goesOn(after) {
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

func several(after []line) bool { return len(after) >= 3 }

func twoAtOnce(after []line) bool {
	calls := 0
	for _, l := range after {
		calls += strings.Count(l.says, "begins") - strings.Count(l.says, "ends")
		if calls == 2 {
			return true
		}
	}
	return false
}

func pid(cmd *exec.Cmd) string { return strconv.Itoa(cmd.Process.Pid) }
