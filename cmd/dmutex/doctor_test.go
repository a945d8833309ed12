//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func examine(t *testing.T, code int, flags ...string) string {
	t.Helper()
	p := start(t, append([]string{"doctor"}, flags...)...)
	p.want(code, "")
	return p.stdout.String()
}

func says(t *testing.T, report string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !regexp.MustCompile("(?m)^" + line).MatchString(report) {
			t.Errorf("no line %q in\n%s", line, report)
		}
	}
}

// onlyProblem checks that line is the only finding that is at risk or broken.
func onlyProblem(t *testing.T, report, line string) {
	t.Helper()
	says(t, report, line)
	if strings.Count(report, "BROKEN")+strings.Count(report, "AT RISK") != 1 {
		t.Errorf("got\n%swant one verdict for one cause", report)
	}
}

func TestDoctorNeedsOnlyTheRightsOfLocks(t *testing.T) {
	if ranApart(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := server(t)
	rights := "on >pw ~* +evalsha +eval +get +set +del +pttl +pexpire +time +zscore +zadd +zremrangebyscore +zpopmin +zrange +zrank +zrem +info"
	if err := s.Client().ACLSetUser(t.Context(), "app", strings.Fields(rights)...).Err(); err != nil {
		t.Fatal(err)
	}
	says(t, examine(t, 0, "--config", writeConfig(t, "backend = redis://app:pw@"+s.Addr, 0o600)), "locks +healthy +a lock was taken")
}

func TestDoctorNamesWhatRedisDenies(t *testing.T) {
	if ranApart(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := server(t)
	config := writeConfig(t, "backend = redis://app:pw@"+s.Addr, 0o600)
	for _, c := range []struct {
		rights string
		code   int
		line   string
	}{
		{"~app/*", 69, `locks +BROKEN .*allow ~distmutex:1:\*.*layer Prefix.*option Plain.*--lock`},
		{"~* -time", 69, `locks +BROKEN .*scripts call TIME: allow \+time, .*option Plain`},
		{"~* -eval -evalsha", 69, `locks +BROKEN .*allow \+eval \+evalsha .*option Plain.*\+watch`},
		{"~* -publish", 0, s.Addr + ` +AT RISK +the server does not let scripts publish, so waiters poll: allow \+publish`},
	} {
		if err := s.Client().ACLSetUser(t.Context(), "app", strings.Fields("reset on >pw &* +@all "+c.rights)...).Err(); err != nil {
			t.Fatal(err)
		}
		says(t, examine(t, c.code, "--config", config), c.line)
	}
}

func TestDoctorLooksAtAServer(t *testing.T) {
	if ranApart(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.Start(t, f, 1)[0]
	set := func(name, value string) {
		t.Helper()
		if err := s.Client().ConfigSet(t.Context(), name, value).Err(); err != nil {
			t.Fatal(err)
		}
	}
	says(t, examine(t, 0, at(s)...),
		s.Addr+" +(healthy|AT RISK) +(answers in|takes)", s.Addr+" +AT RISK +forgets all locks when it restarts: set appendonly yes",
		`locks +healthy +a lock was taken in \S+, and passed on`)
	set("appendonly", "yes")
	set("appendfsync", "everysec")
	says(t, examine(t, 0, at(s)...), s.Addr+" +AT RISK +forgets the locks of the last second")
	set("appendfsync", "always")
	says(t, examine(t, 0, at(s)...), s.Addr+" +healthy +keeps its locks over a restart")
	set("maxmemory-policy", "allkeys-lru")
	set("maxmemory", "100mb")
	says(t, examine(t, 69, at(s)...), s.Addr+` +BROKEN +deletes locks when its memory is full \(allkeys-lru\): CONFIG SET`)

	report := examine(t, 69, "--config", writeConfig(t, "backend = redis://app:secret@"+s.Addr, 0o600))
	onlyProblem(t, report, s.Addr+" +BROKEN .*WRONGPASS.*: check the user and the password")
	if strings.Contains(report, "secret") {
		t.Error("it tells the password")
	}
	s.Kill()
	onlyProblem(t, examine(t, 69, at(s)...), s.Addr+" +BROKEN +does not answer")
	says(t, examine(t, 69, append(at(s), "--json")...), `{"server":"`+s.Addr+`","verdict":"broken","text":"does not answer: .*"}$`)
}

func TestDoctorLooksAtAQuorum(t *testing.T) {
	if ranApart(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	servers := redistest.Start(t, f, 3)
	onlyProblem(t, examine(t, 69, at(servers...)...), `locks +BROKEN +no lock can be taken until \d\d:\d\d:\d\d: .*quarantined`)

	servers = redistest.Start(t, f, 3)
	var urls []string
	for _, s := range servers {
		urls = append(urls, "redis://"+s.Addr)
	}
	declareNew(t, urls)
	servers[2].Kill()
	report := examine(t, 0, at(servers...)...)
	says(t, report, "locks +healthy +a lock was taken")
	onlyProblem(t, report, servers[2].Addr+" +AT RISK +does not answer: ")

	again := "redis://" + strings.Replace(servers[0].Addr, "127.0.0.1", "localhost", 1)
	onlyProblem(t, examine(t, 69, append(at(servers[:2]...), "--backend", again)...), "localhost:.* +BROKEN +is the same server as "+servers[0].Addr)
}
