//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestDoctorSaysWhenCountersFillAServer(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.StartNew(t, f)
	do := func(args ...any) {
		t.Helper()
		if err := s.Client().Do(t.Context(), args...).Err(); err != nil {
			t.Fatal(err)
		}
	}
	const fill = "for i = 1, 20000 do redis.call('SET', ARGV[1] .. i .. ARGV[2], '1800000000000000', 'EX', 86400) end return 0"
	do("config", "set", "maxmemory", "16mb")
	do("eval", fill, 0, "cache:", "")
	if report := runDoctor(t, 0, backendFlags(s)...); strings.Contains(report, "counters") {
		t.Errorf("got\n%swant no word of counters for the keys of another program", report)
	}

	do("eval", fill, 0, "distmutex:1:token\x00{order:", "}\x00")
	wantLines(t, runDoctor(t, 0, backendFlags(s)...), s.Addr+` +AT RISK +keeps about [12]\d{4} token counters in [12]\.\d MB, 1\d% of its maxmemory: .*CounterLife`)
	do("config", "set", "maxmemory", "2mb")
	wantLines(t, runDoctor(t, 69, backendFlags(s)...), s.Addr+` +BROKEN +is full, and keeps about \d+ token counters`)
	do("config", "set", "maxmemory", "0")
	wantLines(t, runDoctor(t, 0, backendFlags(s)...), s.Addr+` +healthy +keeps about \d+ token counters`)
	do("acl", "setuser", "default", "-scan")
	wantLines(t, runDoctor(t, 0, backendFlags(s)...), s.Addr+` +\S+.* +does not say how many of its 400\d\d keys are token counters .*: allow \+scan`)
}
