//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestExitCodes(t *testing.T) {
	if ranApart(t) {
		return
	}
	s := server(t)
	nobody := "redis://" + redistest.Unused(t)
	file := filepath.Join(t.TempDir(), "plain")
	if err := os.WriteFile(file, []byte("text"), 0o644); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		args []string
		code int
		said string
	}{
		"success":                {run(at(s), "a", "--", "true"), 0, ""},
		"without --":             {run(at(s), "a", "true"), 0, ""},
		"the command's own":      {run(at(s), "a", "--", "sh", "-c", "exit 7"), 7, ""},
		"a signal":               {run(at(s), "a", "--", "sh", "-c", "kill -USR1 $$"), 128 + int(syscall.SIGUSR1), ""},
		"no such command":        {run(at(s), "a", "--", "no-such-command"), 127, "no-such-command: not found in PATH=/usr/bin:/bin"},
		"no such file":           {run(at(s), "a", "--", "/no/such"), 127, "/no/such: there is no such file"},
		"not executable":         {run(at(s), "a", "--", file), 126, "permission denied"},
		"a folder":               {run(at(s), "a", "--", "/usr"), 126, "/usr can't be run"},
		"no name":                {run(at(s)), 64, "dmutex run [options] NAME -- COMMAND"},
		"an unset name":          {run(at(s), "--", "echo", "echo", "ran"), 64, "the name of the lock is missing"},
		"an unset name, two --":  {run(at(s), "--", "nice", "--", "echo", "ran"), 64, "the name of the lock is missing"},
		"a name behind --":       {run(at(s), "--", "-a", "--", "true"), 0, ""},
		"a lock named help":      {run(at(s), "help", "--", "true"), 0, ""},
		"an unset --config":      {run(at(s), "--config", "", "a", "--", "true"), 64, "it names no file"},
		"an unset --backend":     {run(nil, "--backend", "", "a", "--", "true"), 64, "begins with one of"},
		"times of others":        {run(at(s), "-w", "30", "--max-hold", "1d", "--kill-after", "0.5", "a", "--", "true"), 0, ""},
		"a short --max-hold":     {run(at(s), "--max-hold", "20", "a", "--", "true"), 0, ""},
		"no time to hold":        {run(at(s), "--max-hold", "0", "a", "--", "true"), 64, "less than a second"},
		"a term too long for it": {run(at(s), "--max-hold", "10", "--ttl", "20", "a", "--", "true"), 64, "less than --ttl 20s"},
		"too slow a stop":        {run(at(s), "--max-hold", "10", "--kill-after", "6", "a", "--", "true"), 64, "half of --max-hold 10s"},
		"a long label":           {run(at(s), "--label", strings.Repeat("a", 257), "a", "--", "true"), 64, "--label has 257 bytes"},
		"options first":          {append(at(s), "--label", "status", "--verbose=false", "run", "a", "--", "sh", "-c", "exit 7"), 7, ""},
		"options first, no name": {append(at(s), "run", "--", "echo", "echo", "ran"), 64, "the name of the lock is missing"},
		"options alone":          {at(s), 64, "the command is missing"},
		"options, no such verb":  {append(at(s), "walk"), 64, `no command "walk"`},
		"options, no such flag":  {append(at(s), "--x=secret", "run"), 64, "there is no option --x"},
		"an unclear time":        {run(at(s), "-w", "1h30", "a", "--", "true"), 64, "write a time like 30 (seconds)"},
		"a negative time":        {run(at(s), "-w", "-1s", "a", "--", "true"), 64, "can't be negative"},
		"no command":             {run(at(s), "a", "--"), 64, "dmutex run [options] NAME -- COMMAND"},
		"a flag after the name":  {run(at(s), "a", "-n", "--", "true"), 64, "write options before NAME"},
		"no such flag":           {run(at(s), "--x", "a", "--", "true"), 64, "-x"},
		"no such verb":           {[]string{"walk"}, 64, `no command "walk"`},
		"two ways to wait":       {run(at(s), "-n", "-w", "1s", "a", "--", "true"), 64, "choose one"},
		"a bad name":             {run(at(s), strings.Repeat("a", 2000), "--", "true"), 64, "invalid name of a lock"},
		"a term too long":        {run(at(s), "--ttl", "1h", "a", "--", "true"), 64, "invalid --ttl: it is 1h0m0s, more than the 30s that the backend allows"},
		"no backend":             {run(nil, "a", "--", "true"), 64, "nothing says where the locks are: name a lock server with --backend, in DMUTEX_BACKEND, or in /"},
		"no such store":          {run([]string{"--backend", "ftp://h"}, "a", "--", "true"), 64, "begins with one of redis://"},
		"a password for all":     {run([]string{"--backend", "redis://u:secret@h"}, "a", "--", "true"), 64, "put the URL into DMUTEX_BACKEND"},
		"a wrong URL":            {run([]string{"--backend", "redis://h:port"}, "a", "--", "true"), 64, "--backend: the URL is not"},
		"nobody there":           {run([]string{"--backend", nobody}, "--patience", "0", "a", "--", "true"), 69, "true was not run: "},
		"nobody there, -n":       {run([]string{"--backend", nobody}, "--patience", "0", "-n", "a", "--", "true"), 69, "refused"},
		"nobody there, -w":       {run([]string{"--backend", nobody}, "-w", "100ms", "a", "--", "true"), 69, "refused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := start(t, c.args...)
			p.want(c.code, c.said)
			if strings.Contains(p.stderr.String(), "secret") {
				t.Error("it tells the password")
			}
			if p.stdout.String() != "" {
				t.Errorf("it printed %q", &p.stdout)
			}
		})
	}
}

// waitsInVain checks that a wait for the lock "a" ends silently, with the code for a lock that is
// held. If the time is over before the first answer, dmutex rightly reports that instead, and gets
// more time.
func waitsInVain(t *testing.T, flags []string, wait time.Duration) {
	t.Helper()
	for ; ; wait *= 4 {
		p := start(t, run(flags, "-w", fmt.Sprint(wait.Seconds()), "a", "--", "true")...)
		if p.code() != 69 || wait > 5*time.Second {
			p.want(75, "")
			return
		}
	}
}

func TestHeldLockSkipsTheCommandSilently(t *testing.T) {
	if ranApart(t) {
		return
	}
	s := server(t)
	begun := filepath.Join(t.TempDir(), "begun")
	holder := start(t, run(at(s), "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
	awaitFile(t, begun)
	start(t, run(at(s), "-n", "a", "--", "echo", "ran")...).want(75, "")
	waitsInVain(t, at(s), 200*time.Millisecond)
	start(t, run(at(s), "-w", "0", "a", "--", "echo", "ran")...).want(75, "")
	start(t, run(at(s), "-n", "-E", "0", "a", "--", "echo", "ran")...).want(0, "")
	start(t, run(at(s), "-n", "another", "--", "true")...).want(0, "")

	next := start(t, run(at(s), "a", "--", "true")...)
	holder.signal(syscall.SIGTERM)
	holder.want(128+int(syscall.SIGTERM), "")
	next.want(0, "")
}

func TestSignalEndsTheWait(t *testing.T) {
	t.Parallel()
	s := server(t)
	begun := filepath.Join(t.TempDir(), "begun")
	start(t, run(at(s), "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
	awaitFile(t, begun)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		waiter := start(t, run(at(s), "--verbose", "a", "--", "echo", "ran")...)
		time.Sleep(200 * time.Millisecond) // it probably waits by now; if it is still starting, the outcome is the same
		waiter.signal(sig)
		if got := waiter.code(); got != 128+int(sig) && waiter.ProcessState.Sys().(syscall.WaitStatus).Signal() != sig {
			t.Errorf("%v: exit code %d", sig, got)
		}
	}
}

func TestCommandLearnsOfItsLock(t *testing.T) {
	t.Parallel()
	s := server(t)
	var tokens []string
	for range 2 {
		began := time.Now()
		p := start(t, run(at(s), "a b", "--", "sh", "-c", `echo "$DMUTEX_NAME|$DMUTEX_TOKEN|$DMUTEX_EXPIRES"`)...)
		p.want(0, "")
		f := strings.Split(strings.TrimSpace(p.stdout.String()), "|")
		if len(f) != 3 || f[0] != "a b" {
			t.Fatalf("it knows %q", f)
		}
		earliest, latest := began.Unix()+29, time.Now().Unix()+30 // the term, less the drift
		if expires, err := strconv.ParseInt(f[2], 10, 64); err != nil || expires < earliest || expires > latest {
			t.Errorf("the lock expires at %q, want %d to %d", f[2], earliest, latest)
		}
		tokens = append(tokens, f[1])
	}
	if len(tokens[0]) > len(tokens[1]) || len(tokens[0]) == len(tokens[1]) && tokens[0] >= tokens[1] {
		t.Errorf("tokens %q do not grow", tokens)
	}
}

func TestNestedRun(t *testing.T) {
	t.Parallel()
	env := []string{"PATH=/usr/bin:/bin", "DMUTEX_BACKEND=redis://" + server(t).Addr}
	self := startIn(t, env, "run", "a", "--", program, "run", "b", "--", program, "run", "a", "--", "true")

	// A shell would hide a variable that is there twice.
	p := startIn(t, env, "run", "outer", "--", program, "run", "inner", "--", "env")
	p.want(0, "")
	if out := p.stdout.String(); strings.Count(out, "DMUTEX_TOKEN=") != 1 || strings.Contains(out, "DMUTEX_NAME=outer") {
		t.Errorf("got the environment\n%swant only the inner lock's name and token", out)
	}

	// A process that an earlier hold has left behind waits like any other.
	begun := filepath.Join(t.TempDir(), "begun")
	startIn(t, env, "run", "c", "--", "sh", "-c", "echo >"+begun+"; sleep 2.5")
	awaitFile(t, begun)
	startIn(t, append(env, "DMUTEX_HOLDS=c=1"), "run", "c", "--", "true").want(0, "")

	self.want(75, `runs under the lock "a" already`)
}
