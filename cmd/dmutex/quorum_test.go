//go:build unix

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// fakeHost simulates a machine. env is the environment that the machine's cron gives a job, and it
// also selects the config file.
type fakeHost struct{ env []string }

// startCronLine runs a line of a crontab on a host.
func (h fakeHost) startCronLine(t *testing.T, line string) *process {
	t.Helper()
	p := &process{Cmd: shellCommand(line), t: t}
	p.Env = h.env
	p.mustStart()
	return p
}

// killProcesses ends all processes of the host at once, as a power cut does.
func (h fakeHost) killProcesses(t *testing.T) {
	t.Helper()
	mark := h.env[0] // each of the host's processes has this variable
	for _, pid := range allPIDs(t) {
		env, _ := os.ReadFile("/proc/" + pid + "/environ") // the process may have ended
		if strings.Contains("\x00"+string(env), "\x00"+mark+"\x00") {
			signalPID(pid, syscall.SIGKILL)
		}
	}
}

// Three hosts have the same line in their crontabs. At each tick exactly one host runs the job,
// even after a lock server has died, and after the host that last ran the job has died.
func TestCronJobRunsOnOneOfThreeHosts(t *testing.T) {
	effort.Long(t, "cron on a quorum that loses a server and a host; test/stores/command checks the job and a killed holder")
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers := redistest.Start(t, f, 3)
	var urls []string
	for _, s := range servers {
		urls = append(urls, "redis://"+s.Addr)
	}
	declareNew(t, urls)

	dir := t.TempDir()
	runs := filepath.Join(dir, "runs")
	var hosts []fakeHost
	for _, name := range []string{"ann", "bob", "cid"} {
		config := filepath.Join(dir, name+".conf")
		if err := os.WriteFile(config, []byte("backend = "+strings.Join(urls, "\nbackend = ")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, fakeHost{[]string{"HOST=" + dir + name, "LOGNAME=" + name, "SHELL=/bin/sh", "PATH=/usr/bin:/bin"}})
	}
	// tick starts the job on every host, as cron would. --min-hold is longer than the whole test,
	// so that a host finds the lock held however late it starts. A finished job therefore keeps its
	// lock, and the next tick needs another lock name.
	tick := func(lock, job string) (all []*process) {
		t.Helper()
		if err := os.WriteFile(runs, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, h := range hosts {
			all = append(all, h.startCronLine(t, dmutexPath+` run -n --ttl 3s --min-hold 1h --config `+dir+`/$LOGNAME.conf `+lock+` -- sh -c 'echo $LOGNAME >>`+runs+`; `+job+`'`))
		}
		return all
	}
	single := func(all []*process, what string) {
		t.Helper()
		codes := map[int]int{}
		for _, p := range all {
			codes[p.awaitExitCode()]++
			if p.stderr.String() != "" {
				t.Errorf("%s: cron would mail %q", what, &p.stderr)
			}
		}
		text, err := os.ReadFile(runs)
		if ran := strings.Fields(string(text)); err != nil || len(ran) != 1 || codes[0] != 1 || codes[75] != len(all)-1 {
			t.Errorf("%s: the job ran on %v (%v), and the exit codes were %v", what, ran, err, codes)
		}
	}

	single(tick("daily", "true"), "all servers are healthy")
	servers[0].Kill()
	single(tick("weekly", "true"), "one server is dead")

	all := tick("nightly", "sleep 600")
	name := awaitFile(t, runs)
	winner := slices.IndexFunc(hosts, func(h fakeHost) bool { return h.env[1] == "LOGNAME="+name })
	for i, p := range all {
		if i != winner {
			p.wantExit(75, "")
		}
	}
	hosts[winner].killProcesses(t)
	hosts = slices.Delete(hosts, winner, winner+1)
	// Before the next cron tick, wait until the dead host's lock has expired.
	startDmutex(t, "run", "--config", filepath.Join(dir, "ann.conf"), "nightly", "--", "true").wantExit(0, "")
	single(tick("nightly", "true"), "one host is dead too")
}

// declareNew runs dmutex declare-new, so that a test need not wait out the quarantine of new
// servers.
func declareNew(t *testing.T, urls []string) {
	t.Helper()
	startDmutex(t, "declare-new", "--backend", strings.Join(urls, ",")).wantExit(0, "")
}

func TestErrorOnAFreshQuorumSuggestsDeclareNew(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	servers := redistest.Start(t, f, 3)
	p := startDmutex(t, runArgs(backendFlags(servers...), "--verbose", "--patience", "0", "a", "--", "true")...)
	p.wantExit(69, "dmutex declare-new")
	if strings.Contains(p.stderr.String(), "DeclareNew") {
		t.Errorf("got %q, want no name from Go", &p.stderr)
	}
	startCommand(t, "declare-new", backendFlags(servers...)).wantExit(69, "used before; declare")

	servers = redistest.Start(t, f, 3)
	startCommand(t, "declare-new", backendFlags(servers...)).wantExit(0, "")
	startDmutex(t, runArgs(backendFlags(servers...), "--patience", "0", "a", "--", "true")...).wantExit(0, "")
}

func TestDisposableServersGrantLocksAtOnceAlthoughTheyWereUsed(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	flags := backendFlags(redistest.Start(t, f, 3)...)
	run := runArgs(flags, "--verbose", "--patience", "0", "a", "--", "true")
	startDmutex(t, run...).wantExit(69, "dmutex declare-new --disposable")
	startCommand(t, "declare-new", append(flags, "--disposable")).wantExit(0, "")
	startDmutex(t, run...).wantExit(0, "declared disposable")
}

// newQuorum starts three servers and declares them new, so that they grant locks without a
// quarantine.
func newQuorum(t *testing.T) []*redistest.Server {
	t.Helper()
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers := redistest.Start(t, f, 3)
	startCommand(t, "declare-new", backendFlags(servers...)).wantExit(0, "")
	return servers
}
