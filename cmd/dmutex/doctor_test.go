//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func runDoctor(t *testing.T, code int, flags ...string) string {
	t.Helper()
	p := startDmutex(t, append([]string{"doctor"}, flags...)...)
	p.wantExit(code, "")
	return p.stdout.String()
}

func wantLines(t *testing.T, report string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !regexp.MustCompile("(?m)^" + line).MatchString(report) {
			t.Errorf("no line %q in\n%s", line, report)
		}
	}
}

// wantOnlyProblem checks that line is the only finding that is at risk or broken.
func wantOnlyProblem(t *testing.T, report, line string) {
	t.Helper()
	wantLines(t, report, line)
	if strings.Count(report, "BROKEN")+strings.Count(report, "AT RISK") != 1 {
		t.Errorf("got\n%swant one verdict for one cause", report)
	}
}

func TestDoctorNeedsNoMorePermissionsThanLocking(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := startRedis(t)
	rights := "on >pw ~* +evalsha +eval +get +set +del +pttl +pexpire +time +zscore +zadd +zremrangebyscore +zpopmin +zrange +zrank +zrem +info"
	if err := s.Client().ACLSetUser(t.Context(), "app", strings.Fields(rights)...).Err(); err != nil {
		t.Fatal(err)
	}
	wantLines(t, runDoctor(t, 0, "--config", writeConfig(t, "backend = redis://app:pw@"+s.Addr, 0o600)), "locks +healthy +a lock was taken")
}

func TestDoctorReportsMissingRedisPermissions(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := startRedis(t)
	config := writeConfig(t, "backend = redis://app:pw@"+s.Addr, 0o600)
	for _, c := range []struct {
		rights string
		code   int
		line   string
	}{
		{rights: "~app/*", code: 69, line: `locks +BROKEN .*allow ~distmutex:1:\*.*layer Prefix.*option Plain.*--lock`},
		{rights: "~* -time", code: 69, line: `locks +BROKEN .*scripts call TIME: allow \+time, .*option Plain`},
		{rights: "~* -eval -evalsha", code: 69, line: `locks +BROKEN .*allow \+eval \+evalsha .*option Plain.*\+watch`},
		{rights: "~* -publish", code: 0, line: s.Addr + ` +AT RISK +the server does not let scripts publish, so waiters poll: allow \+publish`},
	} {
		if err := s.Client().ACLSetUser(t.Context(), "app", strings.Fields("reset on >pw &* +@all "+c.rights)...).Err(); err != nil {
			t.Fatal(err)
		}
		wantLines(t, runDoctor(t, c.code, "--config", config), c.line)
	}
}

func TestDoctorDiagnosesASingleRedisServer(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.StartNew(t, f)
	set := func(name, value string) {
		t.Helper()
		if err := s.Client().ConfigSet(t.Context(), name, value).Err(); err != nil {
			t.Fatal(err)
		}
	}
	wantLines(t, runDoctor(t, 0, backendFlags(s)...),
		s.Addr+" +(healthy|AT RISK) +(answers in|takes)", s.Addr+" +AT RISK +forgets all locks when it restarts, .*: set appendonly yes.*quarantine=true",
		`locks +healthy +a lock was taken in \S+, and passed on`)
	set("appendonly", "yes")
	set("appendfsync", "everysec")
	wantLines(t, runDoctor(t, 0, backendFlags(s)...), s.Addr+" +AT RISK +forgets the locks of the last second")
	set("appendfsync", "always")
	wantLines(t, runDoctor(t, 0, backendFlags(s)...), s.Addr+" +healthy +keeps its locks over a restart")
	set("maxmemory-policy", "allkeys-lru")
	set("maxmemory", "100mb")
	wantLines(t, runDoctor(t, 0, backendFlags(s)...), s.Addr+` +AT RISK +deletes locks when its memory is full \(allkeys-lru\), .*: CONFIG SET`)
	wantLines(t, runDoctor(t, 69, "--backend", "redis://"+s.Addr+"?unguarded=true"),
		s.Addr+` +BROKEN +deletes locks when its memory is full \(allkeys-lru\): CONFIG SET`, "locks +AT RISK +can be granted twice.*remove unguarded=true")

	report := runDoctor(t, 69, "--config", writeConfig(t, "backend = redis://app:secret@"+s.Addr, 0o600))
	wantOnlyProblem(t, report, s.Addr+" +BROKEN .*WRONGPASS.*: check the user and the password")
	if strings.Contains(report, "secret") {
		t.Error("it tells the password")
	}
	s.Kill()
	wantOnlyProblem(t, runDoctor(t, 69, backendFlags(s)...), s.Addr+" +BROKEN +does not answer")
	wantLines(t, runDoctor(t, 69, append(backendFlags(s), "--json")...), `{"server":"`+s.Addr+`","verdict":"broken","text":"does not answer: .*"}$`)
}

func TestDoctorDiagnosesARedisQuorum(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers := redistest.Start(t, f, 3)
	wantLines(t, runDoctor(t, 69, backendFlags(servers...)...),
		servers[0].Addr+" +AT RISK +is quarantined for another", `locks +BROKEN +no lock can be taken until \d\d:\d\d:\d\d: .*quarantined`)

	servers = redistest.Start(t, f, 3)
	var urls []string
	for _, s := range servers {
		urls = append(urls, "redis://"+s.Addr)
	}
	declareNew(t, urls)
	servers[2].Kill()
	report := runDoctor(t, 0, backendFlags(servers...)...)
	wantLines(t, report, "locks +healthy +a lock was taken")
	wantOnlyProblem(t, report, servers[2].Addr+" +AT RISK +does not answer: ")

	again := "redis://" + strings.Replace(servers[0].Addr, "127.0.0.1", "localhost", 1)
	wantOnlyProblem(t, runDoctor(t, 69, append(backendFlags(servers[:2]...), "--backend", again)...), "localhost:.* +BROKEN +is the same server as "+servers[0].Addr)
}
