//go:build unix

package main

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func acquire(t *testing.T, flags []string, args ...string) (credential string) {
	t.Helper()
	p := verb(t, "acquire", flags, args...)
	p.want(0, "")
	return p.stdout.String()
}

func release(t *testing.T, flags []string, stdin string) *process {
	t.Helper()
	p := &process{Cmd: exec.Command(program, append([]string{"release"}, flags...)...), t: t}
	p.Env, p.Stdin = []string{}, strings.NewReader(stdin)
	p.begin()
	return p
}

func TestAcquireAndRelease(t *testing.T) {
	if ranApart(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	flags := at(server(t))
	credential := acquire(t, flags, "--for", "30", "a")
	start(t, run(flags, "-n", "a", "--", "true")...).want(75, "")
	verb(t, "acquire", flags, "-n", "--for", "30", "a").want(75, "")

	p := verb(t, "release", flags, credential)
	if p.want(64, "takes no arguments"); strings.Contains(p.stderr.String(), credential[:20]) {
		t.Error("it repeats the credential")
	}
	release(t, flags, "").want(64, "there is no credential")
	release(t, flags, "nonsense").want(64, "invalid credential: it is not what dmutex acquire printed")
	release(t, flags, "\ufeff"+credential).want(0, "")

	var next struct {
		Credential string
		Token      int64
		Until      time.Time
	}
	if err := json.Unmarshal([]byte(acquire(t, flags, "-n", "--json", "--for", "30", "a")), &next); err != nil || next.Token == 0 || next.Until.IsZero() {
		t.Fatalf("got %+v, %v", next, err)
	}
	release(t, flags, credential).want(76, "the lock has ended already") // and does not free the next holder's
	startIn(t, []string{"DMUTEX_CREDENTIAL=" + next.Credential}, append([]string{"release"}, flags...)...).want(0, "")

	credential = acquire(t, flags, "-n", "--for", "1s", "a")
	start(t, run(flags, "-w", "30", "a", "--", "true")...).want(0, "")
	release(t, flags, credential).want(76, "the lock has ended already")
}

func TestAcquireKeepsNoLockThatNobodyCouldRelease(t *testing.T) {
	long(t)
	t.Parallel()
	verb(t, "acquire", []string{"--backend", "file://" + t.TempDir()}, "--for", "5s", "a").want(64, "ends with its process")
	verb(t, "acquire", []string{"--backend", "file://" + t.TempDir(), "--move-to", "sqlite:" + t.TempDir() + "/locks.db"}, "--for", "5s", "a").want(64, "ends with its process")

	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := server(t)
	host{}.cron(t, program+" acquire --backend redis://"+s.Addr+" --for 30 a 1</dev/null").want(69, "could not be printed")
	start(t, run(at(s), "-n", "a", "--", "true")...).want(0, "")
}

func TestAcquiredLockIsParkedAndCanBeRevoked(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	for kind, flags := range map[string][]string{"server": at(server(t)), "quorum": at(newQuorum(t)...)} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			shows := func(command, line string, args ...string) {
				t.Helper()
				p := verb(t, command, flags, append(args, "a")...)
				p.want(0, "")
				says(t, p.stdout.String(), line)
			}
			release(t, flags, acquire(t, flags, "--for", "31d", "a")).want(0, "")
			credential := acquire(t, flags, "-n", "--for", "30min", "--label", "pipeline 7", "a")
			shows("status", `a  held, by pipeline 7 \(process .*, for another (30m|29m)\d+s, parked$`)
			shows("status", `{"name":"a","held":true,.*"parked":true`, "--json")
			shows("list", `a +parked .* pipeline 7 `)
			verb(t, "revoke", flags, "--token", "1", "a").want(76, "was left alone")
			shows("revoke", "a  revoked; it was held, by pipeline 7")
			start(t, run(flags, "-n", "a", "--", "true")...).want(0, "")
			release(t, flags, credential).want(76, "has ended already")
		})
	}
}

func TestLeftoversAreShownAndRevoked(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	servers := newQuorum(t)
	proxy := redistest.NewProxy(t, servers[2].Addr)
	flags := append(at(servers[:2]...), "--backend", "redis://"+proxy.Addr)
	leave := func() {
		credential := acquire(t, flags, "--for", "1h", "a")
		if left := servers[2].Client().PTTL(t.Context(), "a").Val(); left < time.Minute {
			t.Skip("not checked: leftovers, since the third node was too slow to get the park")
		}
		proxy.Refuse(true)
		release(t, flags, credential).want(0, "")
		proxy.Refuse(false)
	}
	leave()
	// Inspect and Revoke do not wait for a node that is slow.
	await(t, "leftover in status", func() bool {
		return strings.HasPrefix(printed(t, append(append([]string{"status"}, flags...), "a")...), "a  free, but still parked on 1 node")
	})
	await(t, "leftover in list", func() bool { return strings.Contains(printed(t, append([]string{"list"}, flags...)...), "leftover") })
	await(t, "end of the leftover", func() bool {
		if servers[2].Client().Exists(t.Context(), "a").Val() == 0 { // its answer to the last revoke came too late
			leave()
		}
		p := verb(t, "revoke", flags, "a")
		if p.code() == 76 {
			return false
		}
		p.want(0, "")
		return strings.HasPrefix(p.stdout.String(), "a  free, and removed from the 1 node")
	})
	if n := servers[2].Client().Exists(t.Context(), "a").Val(); n != 0 {
		t.Error("the node still has the lock")
	}
}
