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
func TestSameProgramOnEveryStore(t *testing.T) {
	t.Parallel()
	for _, s := range stores {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			url, env := s.start(t)
			newHost(t, url, env...).ask("declare-new")
			newHost(t, url, env...).locks() // creates the table, whose absence status and watch would report
			for name, test := range map[string]func(*testing.T, host){
				"exclusion and tokens": testExclusionAndTokens,
				"killed holder":        testKilledHolder,
				"cron job":             testCronJob,
				"slots":                testSlots,
				"acquire and release":  testAcquireAndRelease,
				"watch and revoke":     testWatchAndRevoke,
				"doctor":               func(_ *testing.T, h host) { h.doctor(0, "healthy +a lock was taken") },
			} {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					test(t, newHost(t, url, env...))
				})
			}
		})
	}
}

func number(t *testing.T, text string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	must(t, err)
	return n
}

// hold starts a dmutex that has its lock when hold returns, and until the file NAME.end exists. The
// file NAME has its token and the end of its first term.
func (h host) hold(name string, args ...string) (p *process, token, expires int64) {
	h.t.Helper()
	job := `echo $DMUTEX_TOKEN $DMUTEX_EXPIRES >"$0"; while [ -e "$0" ] && [ ! -e "$0.end" ]; do sleep 0.2; done`
	p = h.start(slices.Concat([]string{"run"}, args, []string{"--", "sh", "-c", job, name})...)
	await(h.t, "grant", func() bool {
		if p.hasEnded() {
			h.t.Fatalf("the holder has ended with %d: %s", p.code(), &p.stderr)
		}
		return len(h.lines(name)) > 0
	})
	first, second, _ := strings.Cut(h.lines(name)[0], " ")
	return p, number(h.t, first), number(h.t, second)
}

// Each job but the first begins while others are waiting, so the log shows any overlap.
func testExclusionAndTokens(t *testing.T, h host) {
	const jobs = 4
	job := `echo begin $DMUTEX_TOKEN >>log; while [ ! -e go ]; do sleep 0.2; done; sleep 0.2; echo end $DMUTEX_TOKEN >>log`
	var all []*process
	for range jobs {
		all = append(all, h.start("run", "migrate", "--", "sh", "-c", job))
	}
	h.awaitLine("log")
	await(t, "queue", func() bool { return len(h.lines("log")) > 1 || h.status("migrate").Waiting == jobs-1 })
	h.start("run", "-n", "migrate", "--", "true").want(75, "")
	h.write("go", "")
	for _, p := range all {
		p.want(0, "")
	}
	h.start("run", "migrate", "--", "sh", "-c", job+"; exit 7").want(7, "") // after the lock was free

	log, last := h.lines("log"), int64(0)
	if len(log) != 2*(jobs+1) {
		t.Fatalf("got %q, want two lines for each of %d jobs", log, jobs+1)
	}
	for pair := range slices.Chunk(log, 2) {
		token, begins := strings.CutPrefix(pair[0], "begin ")
		if !begins || pair[1] != "end "+token {
			t.Fatalf("jobs have overlapped: %q", log)
		}
		if number(t, token) <= last {
			t.Errorf("the tokens do not rise: %q", log)
		}
		last = number(t, token)
	}
}

// The lock of a killed holder goes to a waiter, and to a process that tries only once, when its
// term is over and not before.
func testKilledHolder(t *testing.T, h host) {
	const job = `echo $DMUTEX_TOKEN $(date +%s)`
	for name, take := range map[string]func(host, string) string{
		"waiter": func(h host, name string) string { return h.ok("run", name, "--", "sh", "-c", job) },
		"try": func(h host, name string) (out string) {
			await(h.t, "grant", func() bool {
				time.Sleep(time.Second)
				out = h.ok("run", "-n", "-E", "0", name, "--", "sh", "-c", job)
				return out != ""
			})
			return out
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := host{t, h.program, h.dir, h.env}
			// The job has to start within the term, which a stall must not use up.
			holder, token, expires := h.hold(name, "--ttl", "10s", "--kill-after", "50ms", "killed-"+name)
			holder.kill()
			next, at, _ := strings.Cut(take(h, "killed-"+name), " ")
			if number(t, next) <= token {
				t.Errorf("got token %s after %d", next, token)
			}
			if early := expires - number(t, at); early > 0 {
				t.Errorf("the lock was granted %d s before the holder's term ended", early)
			}
		})
	}
}

func testCronJob(t *testing.T, h host) {
	cron := []string{"run", "-n", "--min-hold", "1h", "nightly", "--", "sh", "-c", "echo ran >>log"}
	var codes []int
	for _, p := range []*process{h.start(cron...), h.start(cron...), h.start(cron...)} {
		p.want(p.code(), "")
		codes = append(codes, p.code())
	}
	h.start(cron...).want(75, "") // a host that is late, when all others have exited
	if slices.Sort(codes); !slices.Equal(codes, []int{0, 75, 75}) || len(h.lines("log")) != 1 {
		t.Errorf("got the exit codes %v and %d runs, want one run", codes, len(h.lines("log")))
	}
	matches(t, h.ask("list", "night"), `^NAME .*\nnightly +parked +\S+ +(5\dm\S+|1h0m\ds) .* sh \(process \d+\) on \S+\n$`)
}

func testSlots(t *testing.T, h host) {
	first, _, _ := h.hold("first", "--slots", "2", "web")
	second, _, _ := h.hold("second", "--slots", "2", "web")
	h.start("run", "-n", "--slots", "2", "web", "--", "true").want(75, "")
	third := h.start("run", "--slots", "2", "web", "--", "true")
	h.write("first.end", "")
	first.want(0, "")
	third.want(0, "")
	h.write("second.end", "")
	second.want(0, "")
}

// status is a line of dmutex status --json.
type status struct {
	Held, Parked bool
	Token        int64
	Waiting      int
	Readers      int
	Holder       struct{ Label string }
}

func (h host) status(name string) (s status) {
	h.t.Helper()
	must(h.t, json.Unmarshal([]byte(h.ask("status", "--json", name)), &s))
	return s
}

func testAcquireAndRelease(t *testing.T, h host) {
	const name = `deploy/ü "x"` // no store may need a plain name
	credential := h.ok("acquire", "--for", "2h", "--label", "pipeline 812", name)
	if s := h.status(name); !s.Held || !s.Parked || s.Holder.Label != "pipeline 812" {
		t.Errorf("got %+v, want a lock that pipeline 812 has parked", s)
	}
	h.start("acquire", "-n", "--for", "2h", name).want(75, "")
	h = h.with("DMUTEX_CREDENTIAL=" + credential)
	h.ok("release")
	h.ok("run", "-w", "1m", name, "--", "true")
	h.start("release").want(76, "the lock has ended already")
}

func testWatchAndRevoke(t *testing.T, h host) {
	watch := h.watch("stuck")
	watch.shows("stuck  free")
	holder, token, _ := h.hold("holder", "--ttl", "12s", "--kill-after", "50ms", "stuck")
	watch.shows("stuck  held, by sh")
	matches(t, h.ask("list", "stuck"), fmt.Sprintf(`\nstuck +held .* %d +sh \(process %d\)`, token, holder.Process.Pid))
	matches(t, h.ok("revoke", "stuck"), "^stuck  revoked; it was held, by sh")
	holder.want(76, "sh was stopped")
	if next := number(t, h.ok("run", "stuck", "--", "sh", "-c", "echo $DMUTEX_TOKEN")); next <= token {
		t.Errorf("got token %d after %d", next, token)
	}
	if said := watch.stderr.String(); said != "" {
		t.Errorf("watch said %q", said)
	}
}

// outlastsRestart checks that dmutex reports a server that is down with 69 and one line, and
// that it waits for the server if it has patience.
func outlastsRestart(h host, kill, restart func()) {
	h.t.Helper()
	kill()
	waiting := h.start("run", "-n", "--patience", "2m", "a", "--", "true")
	h.start("run", "--patience", "0", "a", "--", "true").want(69, "true was not run")
	h.start("status", "a").want(69, "unavailable")
	h.doctor(69, "BROKEN +can't be used: ")
	restart()
	waiting.want(0, "")
}
