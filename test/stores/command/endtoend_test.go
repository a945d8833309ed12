//go:build unix

package command

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Only the URL and the credentials differ between the stores.
func TestDmutexBehavesAlikeOnEveryStore(t *testing.T) {
	t.Parallel()
	for _, s := range storeStarters {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			url, env := s.start(t)
			newHost(t, url, env...).mustRunWithRetry("declare-new")
			// Take a lock first, to create the table. Otherwise the commands status and watch would
			// report the table as missing.
			newHost(t, url, env...).wantLockSucceeds()
			for name, test := range map[string]func(*testing.T, host){
				"exclusion and tokens": testExclusionAndTokens,
				"killed holder":        testKilledHolder,
				"cron job":             testCronJob,
				"slots":                testSlots,
				"acquire and release":  testAcquireAndRelease,
				"watch and revoke":     testWatchAndRevoke,
				"doctor":               func(_ *testing.T, h host) { h.wantDoctorReport(0, "healthy +a lock was taken") },
			} {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					test(t, newHost(t, url, env...))
				})
			}
		})
	}
}

func mustParseInt(t *testing.T, text string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	must(t, err)
	return n
}

// startHolder starts a dmutex process, and returns once the process holds its lock. The process
// writes its token and the end of its first term to a file with the given name. It keeps the lock
// until the file name+".end" exists.
func (h host) startHolder(name string, args ...string) (p *dmutexProcess, token, expires int64) {
	h.t.Helper()
	job := `echo $DMUTEX_TOKEN $DMUTEX_EXPIRES >"$0"; while [ -e "$0" ] && [ ! -e "$0.end" ]; do sleep 0.2; done`
	p = h.start(slices.Concat([]string{"run"}, args, []string{"--", "sh", "-c", job, name})...)
	waitFor(h.t, "grant", func() bool {
		if p.hasEnded() {
			h.t.Fatalf("the holder has ended with %d: %s", p.awaitExitCode(), &p.stderr)
		}
		return len(h.readLines(name)) > 0
	})
	first, second, _ := strings.Cut(h.readLines(name)[0], " ")
	return p, mustParseInt(h.t, first), mustParseInt(h.t, second)
}

// The first job holds the lock until the other jobs are waiting for it. Each job logs its beginning
// and its end, so the log shows any overlap.
func testExclusionAndTokens(t *testing.T, h host) {
	const jobs = 4
	job := `echo begin $DMUTEX_TOKEN >>log; while [ ! -e go ]; do sleep 0.2; done; sleep 0.2; echo end $DMUTEX_TOKEN >>log`
	var all []*dmutexProcess
	for range jobs {
		all = append(all, h.start("run", "migrate", "--", "sh", "-c", job))
	}
	h.awaitLine("log")
	waitFor(t, "queue", func() bool { return len(h.readLines("log")) > 1 || h.status("migrate").Waiting == jobs-1 })
	h.start("run", "-n", "migrate", "--", "true").wantExit(75, "")
	h.writeFile("go", "")
	for _, p := range all {
		p.wantExit(0, "")
	}
	// This job finds the lock free.
	h.start("run", "migrate", "--", "sh", "-c", job+"; exit 7").wantExit(7, "")

	log, last := h.readLines("log"), int64(0)
	if len(log) != 2*(jobs+1) {
		t.Fatalf("got %q, want two lines for each of %d jobs", log, jobs+1)
	}
	for pair := range slices.Chunk(log, 2) {
		token, begins := strings.CutPrefix(pair[0], "begin ")
		if !begins || pair[1] != "end "+token {
			t.Fatalf("jobs have overlapped: %q", log)
		}
		if mustParseInt(t, token) <= last {
			t.Errorf("the tokens do not rise: %q", log)
		}
		last = mustParseInt(t, token)
	}
}

// After a holder is killed, another process must get the lock, but not before the holder's term is
// over. That applies both to a process that waits and to one that tries repeatedly without waiting.
func testKilledHolder(t *testing.T, h host) {
	const job = `echo $DMUTEX_TOKEN $(date +%s)`
	for name, take := range map[string]func(host, string) string{
		"waiter": func(h host, name string) string { return h.mustRun("run", name, "--", "sh", "-c", job) },
		"try": func(h host, name string) (out string) {
			waitFor(h.t, "grant", func() bool {
				time.Sleep(time.Second)
				out = h.mustRun("run", "-n", "-E", "0", name, "--", "sh", "-c", job)
				return out != ""
			})
			return out
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := host{t, h.program, h.dir, h.env}
			// Use a TTL that outlasts a stall of the machine, since the holder's job has to start
			// before the term ends.
			holder, token, expires := h.startHolder(name, "--ttl", "10s", "--kill-after", "50ms", "killed-"+name)
			holder.kill()
			next, at, _ := strings.Cut(take(h, "killed-"+name), " ")
			if mustParseInt(t, next) <= token {
				t.Errorf("got token %s after %d", next, token)
			}
			if early := expires - mustParseInt(t, at); early > 0 {
				t.Errorf("the lock was granted %d s before the holder's term ended", early)
			}
		})
	}
}

func testCronJob(t *testing.T, h host) {
	cron := []string{"run", "-n", "--min-hold", "1h", "nightly", "--", "sh", "-c", "echo ran >>log"}
	var codes []int
	for _, p := range []*dmutexProcess{h.start(cron...), h.start(cron...), h.start(cron...)} {
		p.wantExit(p.awaitExitCode(), "")
		codes = append(codes, p.awaitExitCode())
	}
	// This host starts late, after all others have exited.
	h.start(cron...).wantExit(75, "")
	if slices.Sort(codes); !slices.Equal(codes, []int{0, 75, 75}) || len(h.readLines("log")) != 1 {
		t.Errorf("got the exit codes %v and %d runs, want one run", codes, len(h.readLines("log")))
	}
	wantMatch(t, h.mustRunWithRetry("list", "night"), `^NAME .*\nnightly +parked +\S+ +(5\dm\S+|1h0m\ds) .* sh \(process \d+\) on \S+\n$`)
}

func testSlots(t *testing.T, h host) {
	first, _, _ := h.startHolder("first", "--slots", "2", "web")
	second, _, _ := h.startHolder("second", "--slots", "2", "web")
	h.start("run", "-n", "--slots", "2", "web", "--", "true").wantExit(75, "")
	third := h.start("run", "--slots", "2", "web", "--", "true")
	h.writeFile("first.end", "")
	first.wantExit(0, "")
	third.wantExit(0, "")
	h.writeFile("second.end", "")
	second.wantExit(0, "")
}

// lockStatus is a line of dmutex status --json.
type lockStatus struct {
	Held, Parked bool
	Token        int64
	Waiting      int
	Readers      int
	Holder       struct{ Label string }
}

func (h host) status(name string) (s lockStatus) {
	h.t.Helper()
	must(h.t, json.Unmarshal([]byte(h.mustRunWithRetry("status", "--json", name)), &s))
	return s
}

func testAcquireAndRelease(t *testing.T, h host) {
	const name = `deploy/ü "x"` // every store must accept special characters
	credential := h.mustRun("acquire", "--for", "2h", "--label", "pipeline 812", name)
	if s := h.status(name); !s.Held || !s.Parked || s.Holder.Label != "pipeline 812" {
		t.Errorf("got %+v, want a lock that pipeline 812 has parked", s)
	}
	h.start("acquire", "-n", "--for", "2h", name).wantExit(75, "")
	h = h.withEnv("DMUTEX_CREDENTIAL=" + credential)
	h.mustRun("release")
	h.mustRun("run", "-w", "1m", name, "--", "true")
	h.start("release").wantExit(76, "the lock has ended already")
}

func testWatchAndRevoke(t *testing.T, h host) {
	watch := h.startWatch("stuck")
	watch.awaitOutput("stuck  free")
	holder, token, _ := h.startHolder("holder", "--ttl", "12s", "--kill-after", "50ms", "stuck")
	watch.awaitOutput("stuck  held, by sh")
	wantMatch(t, h.mustRunWithRetry("list", "stuck"), fmt.Sprintf(`\nstuck +held .* %d +sh \(process %d\)`, token, holder.Process.Pid))
	wantMatch(t, h.mustRun("revoke", "stuck"), "^stuck  revoked; it was held, by sh")
	holder.wantExit(76, "sh was stopped")
	if next := mustParseInt(t, h.mustRun("run", "stuck", "--", "sh", "-c", "echo $DMUTEX_TOKEN")); next <= token {
		t.Errorf("got token %d after %d", next, token)
	}
	if said := watch.stderr.String(); said != "" {
		t.Errorf("watch said %q", said)
	}
}

// checkServerRestart checks that dmutex reports a server that is down with exit code 69 and one
// line, and that with --patience it waits for the server to restart.
func checkServerRestart(h host, kill, restart func()) {
	h.t.Helper()
	kill()
	waiting := h.start("run", "-n", "--patience", "2m", "a", "--", "true")
	h.start("run", "--patience", "0", "a", "--", "true").wantExit(69, "true was not run")
	h.start("status", "a").wantExit(69, "unavailable")
	h.wantDoctorReport(69, "BROKEN +can't be used: ")
	restart()
	waiting.wantExit(0, "")
}
