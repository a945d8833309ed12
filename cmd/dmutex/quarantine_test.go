//go:build unix

package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestDoctorAndRunExplainASingleServersQuarantine(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.Start(t, f, 1)[0]
	url := "redis://" + s.Addr + "?quarantine=true&max_ttl=100s"
	declareNew(t, []string{url})
	wantLines(t, runDoctor(t, 0, "--backend", url), s.Addr+" +healthy +grants no lock for 1m43s after a restart", "locks +healthy +a lock was taken")
	s.Restart()
	wantLines(t, runDoctor(t, 69, "--backend", url), "locks +BROKEN +no lock can be taken: .*quarantined for another")

	flags := []string{"--backend", url}
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(69, "to wait until it is over, use --patience 1m")
	startDmutex(t, runArgs(flags, "-w", "30", "a", "--", "true")...).wantExit(69, "to wait until it is over, use -w 1m")
	startDmutex(t, runArgs(flags, "-n", "--slots", "2", "a", "--", "true")...).wantExit(69, "to wait until it is over, use --patience 1m")
}

func TestDeclareNewRefusesAMisspeltParameter(t *testing.T) {
	t.Parallel()
	url := "redis://" + redistest.Unused(t)
	startDmutex(t, "declare-new", "--backend", url+"?Quarantine=true").wantExit(64, "quarantine, replicas and max_ttl, in lower case")
}

func TestLookingAtAServerLeavesItNew(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	url := "redis://" + redistest.Start(t, f, 1)[0].Addr
	for _, params := range []string{"", "?unguarded=false"} {
		flags := []string{"--backend", url + params}
		startCommand(t, "list", flags).wantExit(0, "")
		startCommand(t, "declare-new", flags).wantExit(0, "") // it has nothing to do
	}
	// Doctor checks the first node, but can't try a lock, since it refuses the other URL.
	startDmutex(t, "doctor", "--backend", url, "--backend", "redis://"+redistest.Unused(t)+"?unguarded=perhaps").wantExit(64, "neither true nor false")
	declareNew(t, []string{url + "?quarantine=true"})
}

func TestDoctorWarnsOfAnUnguardedQuorum(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	addrs := redistest.Addrs(redistest.Start(t, f, 3))
	report := runDoctor(t, 0, "--backend", "redis://"+strings.Join(addrs, ",redis://")+"?unguarded=true")
	wantLines(t, report, addrs[2]+" +(healthy|AT RISK) +(answers in|takes)", "locks +AT RISK +can be granted twice", "locks +healthy +a lock was taken")
}

func TestDefaultTTLIsCappedByTheBackendsMaxTTL(t *testing.T) {
	t.Parallel()
	flags := []string{"--backend", "redis://" + startRedis(t).Addr + "?max_ttl=9s"}
	startDmutex(t, runArgs(flags, "a", "--", "true")...).wantExit(0, "")
	startCommand(t, "acquire", flags, "--for", "1h", "b").wantExit(0, "")
	startDmutex(t, runArgs(flags, "--ttl", "10", "a", "--", "true")...).wantExit(64, "invalid --ttl: it is 10s, more than the 9s")
	startDmutex(t, runArgs(flags, "--kill-after", "5", "a", "--", "true")...).wantExit(64, "more than half of the backend's longest TTL 9s")
}

func TestDoctorSaysWhatAFailoverDoes(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	url := redistest.StartSentinels(t, redistest.Flavours()[0], 2, 1).URL()
	declareNew(t, []string{url + "?quarantine=true"})
	wantLines(t, runDoctor(t, 0, "--backend", url),
		`\S+ +healthy +pauses new locks for a TTL`, `\S+ +AT RISK +can grant a lock twice while a replaced primary.*replicas=1`)
	wantOnlyProblem(t, runDoctor(t, 0, "--backend", url+"?unguarded=true"), "locks +AT RISK +can be granted twice.*remove unguarded=true")
	wantLines(t, runDoctor(t, 0, "--backend", url+"?quarantine=true"), `\S+ +AT RISK +can grant a lock twice while a replaced primary.*replicas=1`)
	wantLines(t, runDoctor(t, 69, "--backend", url+"?replicas=1"), `\S+ +healthy +has each lock confirmed by 1 of 2`, "locks +BROKEN .*quarantined")
}

// startDeclaredQuorum starts three servers that need no quarantine, and returns their flags too.
func startDeclaredQuorum(t *testing.T, params string) (servers []*redistest.Server, flags []string) {
	t.Helper()
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers = redistest.Start(t, f, 3)
	var urls []string
	for _, s := range servers {
		urls = append(urls, "redis://"+s.Addr+params)
		flags = append(flags, "--backend", urls[len(urls)-1])
	}
	declareNew(t, urls)
	return servers, flags
}

func TestDoctorSaysWhichNodeIsQuarantined(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	servers, flags := startDeclaredQuorum(t, "?max_ttl=30m")
	servers[0].Restart()
	// Without max_ttl, doctor learns it from the other nodes.
	for _, flags := range [][]string{backendFlags(servers...), flags} {
		report := runDoctor(t, 0, flags...)
		wantLines(t, report, servers[0].Addr+` +AT RISK +is quarantined for another (29|30)m`,
			servers[1].Addr+" +healthy +is not quarantined$", servers[2].Addr+" +healthy +is not quarantined$")
		if got := strings.Count(report, "quarantined"); got != len(servers) {
			t.Errorf("got\n%swant one line about the quarantine of each node", report)
		}
	}
}

// Two nodes have restarted empty, and have been up for longer than the command's own max_ttl needs.
func TestShortMaxTTLHidesAndLiftsNoQuarantine(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	const trustedUptime = 6 * time.Second // for a max_ttl of 1 s
	servers, clientFlags := startDeclaredQuorum(t, "?max_ttl=30m")
	servers[0].Restart()
	servers[1].Restart()
	if err := servers[2].Client().Set(t.Context(), "job", "holder", 30*time.Minute).Err(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(trustedUptime)
	var shortFlags []string
	for _, s := range servers {
		shortFlags = append(shortFlags, "--backend", "redis://"+s.Addr+"?max_ttl=1s")
	}
	startDmutex(t, slices.Concat([]string{"status"}, shortFlags, []string{"job"})...).wantExit(69, "quarantined")
	startDmutex(t, append([]string{"list"}, shortFlags...)...).wantExit(69, "quarantined")
	for _, flags := range [][]string{shortFlags, clientFlags} {
		wantLines(t, runDoctor(t, 69, flags...),
			servers[0].Addr+" +AT RISK +is quarantined", servers[1].Addr+" +AT RISK +is quarantined", "locks +BROKEN")
	}
}

func TestDoctorClearsNoNodeForAUserThatOnlyReads(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	servers, flags := startDeclaredQuorum(t, "")
	servers[0].Restart()
	runDoctor(t, 0, flags...) // begins the quarantine
	var asReader []string
	for _, s := range servers {
		if err := s.Client().Do(t.Context(), "acl", "setuser", "reader", "on", ">secret", "%R~*", "&*", "+@all").Err(); err != nil {
			t.Fatal(err)
		}
		asReader = append(asReader, "redis://reader:secret@"+s.Addr)
	}
	p := startWithEnv(t, []string{"PATH=/bin", "DMUTEX_BACKEND=" + strings.Join(asReader, " ")}, "doctor")
	p.wantExit(69, "")
	wantLines(t, p.stdout.String(), servers[0].Addr+" +unknown +does not say whether it is in quarantine")
}

func TestDoctorSeesTheEndOfAQuarantineOnAnIdleQuorum(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	servers, flags := startDeclaredQuorum(t, "?max_ttl=1s")
	servers[0].Restart()
	over := regexp.MustCompile(servers[0].Addr + " +healthy +is not quarantined")
	for deadline := time.Now().Add(time.Minute); ; {
		report := runDoctor(t, 0, flags...)
		if over.MatchString(report) {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("got\n%swant the quarantine to end", report)
		}
	}
}

func TestDoctorDoesNotClearANodeWhoseClockIsAhead(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers := redistest.StartClocked(t, f, 3)
	if err := servers[0].FixedClock(); err != nil {
		t.Skip(err)
	}
	declareNew(t, []string{"redis://" + servers[0].Addr, "redis://" + servers[1].Addr, "redis://" + servers[2].Addr})
	servers[0].SetClock(time.Minute)
	report := runDoctor(t, 0, backendFlags(servers...)...)
	wantLines(t, report, servers[1].Addr+" +healthy +is not quarantined", servers[2].Addr+" +healthy +is not quarantined")
	if got := strings.Count(report, "is not quarantined"); got != 2 {
		t.Errorf("got\n%swant two nodes that are not quarantined", report)
	}
}
