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

// host is what dmutex sees of a machine: its config file, and what cron gives a job.
type host struct{ env []string }

// cron runs a line of a crontab on a host.
func (h host) cron(t *testing.T, line string) *process {
	t.Helper()
	p := &process{Cmd: shellCommand(line), t: t}
	p.Env = h.env
	p.begin()
	return p
}

// die ends all processes of the host at once, as a power cut does.
func (h host) die(t *testing.T) {
	t.Helper()
	mark := h.env[0] // in the environment of each of them
	for _, pid := range processes(t) {
		env, _ := os.ReadFile("/proc/" + pid + "/environ") // it may have ended
		if strings.Contains("\x00"+string(env), "\x00"+mark+"\x00") {
			kill(pid, syscall.SIGKILL)
		}
	}
}

// Three hosts have the same line in their crontabs. Each tick one of them runs the job, though a
// lock server has died, and though the host that ran it last has.
func TestCronJobIsSingleOnThreeHosts(t *testing.T) {
	effort.Long(t, "cron on a quorum that loses a server and a host; test/stores/command checks the job and a killed holder")
	if ranApart(t) {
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
	var hosts []host
	for _, name := range []string{"ann", "bob", "cid"} {
		config := filepath.Join(dir, name+".conf")
		if err := os.WriteFile(config, []byte("backend = "+strings.Join(urls, "\nbackend = ")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, host{[]string{"HOST=" + dir + name, "LOGNAME=" + name, "SHELL=/bin/sh", "PATH=/usr/bin:/bin"}})
	}
	// A host may be late by any time, so --min-hold outlasts the test, and each finished job has its own lock.
	tick := func(lock, job string) (all []*process) {
		t.Helper()
		if err := os.WriteFile(runs, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, h := range hosts {
			all = append(all, h.cron(t, program+` run -n --ttl 3s --min-hold 1h --config `+dir+`/$LOGNAME.conf `+lock+` -- sh -c 'echo $LOGNAME >>`+runs+`; `+job+`'`))
		}
		return all
	}
	single := func(all []*process, what string) {
		t.Helper()
		codes := map[int]int{}
		for _, p := range all {
			codes[p.code()]++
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
	winner := slices.IndexFunc(hosts, func(h host) bool { return h.env[1] == "LOGNAME="+name })
	for i, p := range all {
		if i != winner {
			p.want(75, "")
		}
	}
	hosts[winner].die(t)
	hosts = slices.Delete(hosts, winner, winner+1)
	// Cron's next tick comes when the dead host's term is over.
	start(t, "run", "--config", filepath.Join(dir, "ann.conf"), "nightly", "--", "true").want(0, "")
	single(tick("nightly", "true"), "one host is dead too")
}

// declareNew spares a test the quarantine of brand-new servers.
func declareNew(t *testing.T, urls []string) {
	t.Helper()
	start(t, "declare-new", "--backend", strings.Join(urls, ",")).want(0, "")
}

func TestNewQuorumNamesTheCommandThatDeclaresIt(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	servers := redistest.Start(t, f, 3)
	p := start(t, run(at(servers...), "--verbose", "--patience", "0", "a", "--", "true")...)
	p.want(69, "dmutex declare-new")
	if strings.Contains(p.stderr.String(), "DeclareNew") {
		t.Errorf("got %q, want no name from Go", &p.stderr)
	}
	verb(t, "declare-new", at(servers...)).want(69, "used before; declare")

	servers = redistest.Start(t, f, 3)
	verb(t, "declare-new", at(servers...)).want(0, "")
	start(t, run(at(servers...), "--patience", "0", "a", "--", "true")...).want(0, "")
}

// newQuorum returns three servers that grant locks at once.
func newQuorum(t *testing.T) []*redistest.Server {
	t.Helper()
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers := redistest.Start(t, f, 3)
	verb(t, "declare-new", at(servers...)).want(0, "")
	return servers
}
