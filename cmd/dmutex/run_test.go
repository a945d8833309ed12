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
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	nobody := "redis://" + redistest.Unused(t)
	file := filepath.Join(t.TempDir(), "plain")
	if err := os.WriteFile(file, []byte("text"), 0o644); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		args   []string
		code   int
		stderr string
	}{
		"success":           {args: runArgs(backendFlags(s), "a", "--", "true"), code: 0, stderr: ""},
		"without --":        {args: runArgs(backendFlags(s), "a", "true"), code: 0, stderr: ""},
		"the command's own": {args: runArgs(backendFlags(s), "a", "--", "sh", "-c", "exit 7"), code: 7, stderr: ""},
		"a signal":          {args: runArgs(backendFlags(s), "a", "--", "sh", "-c", "kill -USR1 $$"), code: 128 + int(syscall.SIGUSR1), stderr: ""},
		"no such command": {
			args: runArgs(backendFlags(s), "a", "--", "no-such-command"), code: 127,
			stderr: "no-such-command: not found in PATH=/usr/bin:/bin",
		},
		"no such file":          {args: runArgs(backendFlags(s), "a", "--", "/no/such"), code: 127, stderr: "/no/such: there is no such file"},
		"not executable":        {args: runArgs(backendFlags(s), "a", "--", file), code: 126, stderr: "permission denied"},
		"a folder":              {args: runArgs(backendFlags(s), "a", "--", "/usr"), code: 126, stderr: "/usr can't be run"},
		"no name":               {args: runArgs(backendFlags(s)), code: 64, stderr: "dmutex run [options] NAME -- COMMAND"},
		"an unset name":         {args: runArgs(backendFlags(s), "--", "echo", "echo", "ran"), code: 64, stderr: "the name of the lock is missing"},
		"an unset name, two --": {args: runArgs(backendFlags(s), "--", "nice", "--", "echo", "ran"), code: 64, stderr: "the name of the lock is missing"},
		"a name behind --":      {args: runArgs(backendFlags(s), "--", "-a", "--", "true"), code: 0, stderr: ""},
		"a lock named help":     {args: runArgs(backendFlags(s), "help", "--", "true"), code: 0, stderr: ""},
		"an unset --config":     {args: runArgs(backendFlags(s), "--config", "", "a", "--", "true"), code: 64, stderr: "it names no file"},
		"an unset --backend":    {args: runArgs(nil, "--backend", "", "a", "--", "true"), code: 64, stderr: "begins with one of"},
		"times of others": {
			args: runArgs(backendFlags(s), "-w", "30", "--max-hold", "1d", "--kill-after", "0.5", "a", "--", "true"),
			code: 0, stderr: "",
		},
		"a short --max-hold": {args: runArgs(backendFlags(s), "--max-hold", "20", "a", "--", "true"), code: 0, stderr: ""},
		"no time to hold":    {args: runArgs(backendFlags(s), "--max-hold", "0", "a", "--", "true"), code: 64, stderr: "less than a second"},
		"a term too long for it": {
			args: runArgs(backendFlags(s), "--max-hold", "10", "--ttl", "20", "a", "--", "true"), code: 64,
			stderr: "less than --ttl 20s",
		},
		"too slow a stop": {
			args: runArgs(backendFlags(s), "--max-hold", "10", "--kill-after", "6", "a", "--", "true"), code: 64,
			stderr: "half of --max-hold 10s",
		},
		"a long label": {
			args: runArgs(backendFlags(s), "--label", strings.Repeat("a", 257), "a", "--", "true"), code: 64,
			stderr: "--label has 257 bytes",
		},
		"options first": {
			args: append(backendFlags(s), "--label", "status", "--verbose=false", "run", "a", "--", "sh", "-c", "exit 7"),
			code: 7, stderr: "",
		},
		"options first, no name": {args: append(backendFlags(s), "run", "--", "echo", "echo", "ran"), code: 64, stderr: "the name of the lock is missing"},
		"options alone":          {args: backendFlags(s), code: 64, stderr: "the command is missing"},
		"options, no such verb":  {args: append(backendFlags(s), "walk"), code: 64, stderr: `no command "walk"`},
		"options, no such flag":  {args: append(backendFlags(s), "--x=secret", "run"), code: 64, stderr: "there is no option --x"},
		"an unclear time":        {args: runArgs(backendFlags(s), "-w", "1h30", "a", "--", "true"), code: 64, stderr: "write a time like 30 (seconds)"},
		"a negative time":        {args: runArgs(backendFlags(s), "-w", "-1s", "a", "--", "true"), code: 64, stderr: "can't be negative"},
		"no command":             {args: runArgs(backendFlags(s), "a", "--"), code: 64, stderr: "dmutex run [options] NAME -- COMMAND"},
		"a flag after the name":  {args: runArgs(backendFlags(s), "a", "-n", "--", "true"), code: 64, stderr: "write options before NAME"},
		"no such flag":           {args: runArgs(backendFlags(s), "--x", "a", "--", "true"), code: 64, stderr: "-x"},
		"no such verb":           {args: []string{"walk"}, code: 64, stderr: `no command "walk"`},
		"two ways to wait":       {args: runArgs(backendFlags(s), "-n", "-w", "1s", "a", "--", "true"), code: 64, stderr: "choose one"},
		"a bad name":             {args: runArgs(backendFlags(s), strings.Repeat("a", 2000), "--", "true"), code: 64, stderr: "invalid name of a lock"},
		"a term too long": {
			args: runArgs(backendFlags(s), "--ttl", "1h", "a", "--", "true"), code: 64,
			stderr: "invalid --ttl: it is 1h0m0s, more than the 30s that the backend allows",
		},
		"no backend": {
			args: runArgs(nil, "a", "--", "true"), code: 64,
			stderr: "nothing says where the locks are: name a lock server with --backend, in DMUTEX_BACKEND, or in /",
		},
		"no such store": {args: runArgs([]string{"--backend", "ftp://h"}, "a", "--", "true"), code: 64, stderr: "begins with one of redis://"},
		"a password for all": {
			args: runArgs([]string{"--backend", "redis://u:secret@h"}, "a", "--", "true"), code: 64,
			stderr: "put the URL into DMUTEX_BACKEND",
		},
		"a wrong URL": {
			args: runArgs([]string{"--backend", "redis://h:port"}, "a", "--", "true"), code: 64,
			stderr: "--backend: the URL is not",
		},
		"nobody there": {
			args: runArgs([]string{"--backend", nobody}, "--patience", "0", "a", "--", "true"), code: 69,
			stderr: "true was not run: ",
		},
		"nobody there, -n": {args: runArgs([]string{"--backend", nobody}, "--patience", "0", "-n", "a", "--", "true"), code: 69, stderr: "refused"},
		"nobody there, -w": {args: runArgs([]string{"--backend", nobody}, "-w", "100ms", "a", "--", "true"), code: 69, stderr: "refused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := startDmutex(t, c.args...)
			p.wantExit(c.code, c.stderr)
			if strings.Contains(p.stderr.String(), "secret") {
				t.Error("it tells the password")
			}
			if p.stdout.String() != "" {
				t.Errorf("it printed %q", &p.stdout)
			}
		})
	}
}

// wantWaitTimesOut checks that a wait for the lock "a" ends silently, with the exit code for a held
// lock. If the wait ends before the server's first answer, dmutex rightly reports an unreachable
// server instead. wantWaitTimesOut then tries again with a longer wait.
func wantWaitTimesOut(t *testing.T, flags []string, wait time.Duration) {
	t.Helper()
	for ; ; wait *= 4 {
		p := startDmutex(t, runArgs(flags, "-w", fmt.Sprint(wait.Seconds()), "a", "--", "true")...)
		if p.awaitExitCode() != 69 || wait > 5*time.Second {
			p.wantExit(75, "")
			return
		}
	}
}

func TestHeldLockSkipsTheCommandSilently(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	begun := filepath.Join(t.TempDir(), "begun")
	holder := startDmutex(t, runArgs(backendFlags(s), "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
	awaitFile(t, begun)
	startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "echo", "ran")...).wantExit(75, "")
	wantWaitTimesOut(t, backendFlags(s), 200*time.Millisecond)
	startDmutex(t, runArgs(backendFlags(s), "-w", "0", "a", "--", "echo", "ran")...).wantExit(75, "")
	startDmutex(t, runArgs(backendFlags(s), "-n", "-E", "0", "a", "--", "echo", "ran")...).wantExit(0, "")
	startDmutex(t, runArgs(backendFlags(s), "-n", "another", "--", "true")...).wantExit(0, "")

	next := startDmutex(t, runArgs(backendFlags(s), "a", "--", "true")...)
	holder.signal(syscall.SIGTERM)
	holder.wantExit(128+int(syscall.SIGTERM), "")
	next.wantExit(0, "")
}

func TestSignalEndsTheWait(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	begun := filepath.Join(t.TempDir(), "begun")
	startDmutex(t, runArgs(backendFlags(s), "a", "--", "sh", "-c", "echo >"+begun+"; exec sleep 60")...)
	awaitFile(t, begun)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		waiter := startDmutex(t, runArgs(backendFlags(s), "--verbose", "a", "--", "echo", "ran")...)
		// Give dmutex time to start waiting for the lock. If the signal arrives while dmutex is
		// still starting, the outcome is the same.
		time.Sleep(200 * time.Millisecond)
		waiter.signal(sig)
		if got := waiter.awaitExitCode(); got != 128+int(sig) && waiter.ProcessState.Sys().(syscall.WaitStatus).Signal() != sig {
			t.Errorf("%v: exit code %d", sig, got)
		}
	}
}

func TestJobEnvironmentDescribesItsLock(t *testing.T) {
	t.Parallel()
	s := startRedis(t)
	var tokens []string
	for range 2 {
		began := time.Now()
		p := startDmutex(t, runArgs(backendFlags(s), "a b", "--", "sh", "-c", `echo "$DMUTEX_NAME|$DMUTEX_TOKEN|$DMUTEX_EXPIRES"`)...)
		p.wantExit(0, "")
		f := strings.Split(strings.TrimSpace(p.stdout.String()), "|")
		if len(f) != 3 || f[0] != "a b" {
			t.Fatalf("it knows %q", f)
		}
		// The lock expires after its TTL of 30 s, minus a margin for clock drift.
		earliest, latest := began.Unix()+29, time.Now().Unix()+30
		if expires, err := strconv.ParseInt(f[2], 10, 64); err != nil || expires < earliest || expires > latest {
			t.Errorf("the lock expires at %q, want %d to %d", f[2], earliest, latest)
		}
		tokens = append(tokens, f[1])
	}
	if len(tokens[0]) > len(tokens[1]) || len(tokens[0]) == len(tokens[1]) && tokens[0] >= tokens[1] {
		t.Errorf("tokens %q do not grow", tokens)
	}
}

func TestNestedRunReplacesVariablesAndRefusesItsOwnLock(t *testing.T) {
	t.Parallel()
	env := []string{"PATH=/usr/bin:/bin", "DMUTEX_BACKEND=redis://" + startRedis(t).Addr}
	self := startWithEnv(t, env, "run", "a", "--", dmutexPath, "run", "b", "--", dmutexPath, "run", "a", "--", "true")

	// Run env directly, since a shell would hide a duplicate variable.
	p := startWithEnv(t, env, "run", "outer", "--", dmutexPath, "run", "inner", "--", "env")
	p.wantExit(0, "")
	if out := p.stdout.String(); strings.Count(out, "DMUTEX_TOKEN=") != 1 || strings.Contains(out, "DMUTEX_NAME=outer") {
		t.Errorf("got the environment\n%swant only the inner lock's name and token", out)
	}

	// A process with a stale DMUTEX_HOLDS, inherited from an earlier hold, must wait for the lock
	// like any other.
	begun := filepath.Join(t.TempDir(), "begun")
	startWithEnv(t, env, "run", "c", "--", "sh", "-c", "echo >"+begun+"; sleep 2.5")
	awaitFile(t, begun)
	startWithEnv(t, append(env, "DMUTEX_HOLDS=c=1"), "run", "c", "--", "true").wantExit(0, "")

	self.wantExit(75, `runs under the lock "a" already`)
}

// flock runs a line of the shell with -c or --command.
func TestFlocksCommandOptionGetsAdviceWhereverItStands(t *testing.T) {
	t.Parallel()
	env := []string{"DMUTEX_BACKEND=file://" + t.TempDir(), "PATH=" + os.Getenv("PATH")}
	for _, line := range []string{
		"run a -c true", "run -c true a", "run -n -c true a", "-c true run a", "-n -c true run a",
		"run a -n -c true", "run a -w 5 -c true", "run a -- -c true", "run -c a -- true",
		"run a --command true", "run a --command=true", "run --command true a", "run a -nc true", "run a -ctrue",
	} {
		t.Run(line, func(t *testing.T) {
			startWithEnv(t, env, strings.Fields(line)...).wantExit(64, "NAME -- sh -c '")
		})
	}
	// The -c of COMMAND, and a lock with that name, are no mistakes.
	for _, line := range []string{"run a -- sh -c true", "run a sh -c true", "run -- -c -- true"} {
		startWithEnv(t, env, strings.Fields(line)...).wantExit(0, "")
	}
	for _, line := range []string{"run a -n -- sh -c true", "run a -w 5 grep -c x"} {
		startWithEnv(t, env, strings.Fields(line)...).wantExit(64, "write options before NAME")
	}
}

func TestOtherLateOptionsGetNoAdviceOnFlocksCommandOption(t *testing.T) {
	t.Parallel()
	env := []string{"DMUTEX_BACKEND=file://" + t.TempDir()}
	for _, line := range []string{"run a -n -- true", "run a -nonblock -- true", "run a -w 5 -- sh -c true", "run a --conflict-exit-code 3 true"} {
		words := strings.Fields(line)
		startWithEnv(t, env, words...).wantExit(64, "not after it: "+words[2]+"\n")
	}
}
