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

func mustAcquire(t *testing.T, flags []string, args ...string) (credential string) {
	t.Helper()
	p := startCommand(t, "acquire", flags, args...)
	p.wantExit(0, "")
	return p.stdout.String()
}

func startRelease(t *testing.T, flags []string, stdin string) *process {
	t.Helper()
	p := &process{Cmd: exec.Command(dmutexPath, append([]string{"release"}, flags...)...), t: t}
	p.Env, p.Stdin = []string{}, strings.NewReader(stdin)
	p.mustStart()
	return p
}

func TestAcquireAndRelease(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	flags := backendFlags(startRedis(t))
	credential := mustAcquire(t, flags, "--for", "30", "a")
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(75, "")
	startCommand(t, "acquire", flags, "-n", "--for", "30", "a").wantExit(75, "")

	p := startCommand(t, "release", flags, credential)
	if p.wantExit(64, "takes no arguments"); strings.Contains(p.stderr.String(), credential[:20]) {
		t.Error("it repeats the credential")
	}
	startRelease(t, flags, "").wantExit(64, "there is no credential")
	startRelease(t, flags, "nonsense").wantExit(64, "invalid credential: it is not what dmutex acquire printed")
	startRelease(t, flags, "\ufeff"+credential).wantExit(0, "")

	var next struct {
		Credential string
		Token      int64
		Until      time.Time
	}
	if err := json.Unmarshal([]byte(mustAcquire(t, flags, "-n", "--json", "--for", "30", "a")), &next); err != nil || next.Token == 0 || next.Until.IsZero() {
		t.Fatalf("got %+v, %v", next, err)
	}
	// The old credential does not free the next holder's lock.
	startRelease(t, flags, credential).wantExit(76, "the lock has ended already")
	startWithEnv(t, []string{"DMUTEX_CREDENTIAL=" + next.Credential}, append([]string{"release"}, flags...)...).wantExit(0, "")

	credential = mustAcquire(t, flags, "-n", "--for", "1s", "a")
	startDmutex(t, runArgs(flags, "-w", "30", "a", "--", "true")...).wantExit(0, "")
	startRelease(t, flags, credential).wantExit(76, "the lock has ended already")
}

func TestAcquireFailsRatherThanLeaveAnUnreleasableLock(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	startCommand(t, "acquire", []string{"--backend", "file://" + t.TempDir()}, "--for", "5s", "a").wantExit(64, "ends with its process")
	startCommand(t, "acquire", []string{"--backend", "file://" + t.TempDir(), "--move-to", "sqlite:" + t.TempDir() + "/locks.db"}, "--for", "5s", "a").wantExit(64, "ends with its process")

	redistest.NeedsReal(t, redistest.Flavours()[0])
	s := startRedis(t)
	fakeHost{}.startCronLine(t, dmutexPath+" acquire --backend redis://"+s.Addr+" --for 30 a 1</dev/null").wantExit(69, "could not be printed")
	startDmutex(t, runArgs(backendFlags(s), "-n", "a", "--", "true")...).wantExit(0, "")
}

func TestAcquiredLockIsParkedAndCanBeRevoked(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsReal(t, redistest.Flavours()[0])
	for kind, flags := range map[string][]string{"server": backendFlags(startRedis(t)), "quorum": backendFlags(newQuorum(t)...)} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			shows := func(command, line string, args ...string) {
				t.Helper()
				p := startCommand(t, command, flags, append(args, "a")...)
				p.wantExit(0, "")
				wantLines(t, p.stdout.String(), line)
			}
			startRelease(t, flags, mustAcquire(t, flags, "--for", "31d", "a")).wantExit(0, "")
			credential := mustAcquire(t, flags, "-n", "--for", "30min", "--label", "pipeline 7", "a")
			shows("status", `a  held, by pipeline 7 \(process .*, for another (30m|29m)\d+s, parked$`)
			shows("status", `{"name":"a","held":true,.*"parked":true`, "--json")
			shows("list", `a +parked .* pipeline 7 `)
			startCommand(t, "revoke", flags, "--token", "1", "a").wantExit(76, "was left alone")
			shows("revoke", "a  revoked; it was held, by pipeline 7")
			startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(0, "")
			startRelease(t, flags, credential).wantExit(76, "has ended already")
		})
	}
}

func TestLockLeftOnOneNodeIsShownAndCanBeRevoked(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	servers := newQuorum(t)
	proxy := redistest.NewProxy(t, servers[2].Addr)
	flags := append(backendFlags(servers[:2]...), "--backend", "redis://"+proxy.Addr)
	leave := func() {
		credential := mustAcquire(t, flags, "--for", "1h", "a")
		if left := servers[2].Client().PTTL(t.Context(), "a").Val(); left < time.Minute {
			t.Skip("not checked: leftovers, since the third node was too slow to get the park")
		}
		proxy.Refuse(true)
		startRelease(t, flags, credential).wantExit(0, "")
		proxy.Refuse(false)
	}
	leave()
	// Poll, because Inspect and Revoke may return before a slow node has answered.
	await(t, "leftover in status", func() bool {
		return strings.HasPrefix(outputOf(t, append(append([]string{"status"}, flags...), "a")...), "a  free, but still parked on 1 node")
	})
	await(t, "leftover in list", func() bool { return strings.Contains(outputOf(t, append([]string{"list"}, flags...)...), "leftover") })
	await(t, "end of the leftover", func() bool {
		// If the key is gone, the previous revoke removed it, but the node answered too late for
		// that to be reported. Create the leftover again.
		if servers[2].Client().Exists(t.Context(), "a").Val() == 0 {
			leave()
		}
		p := startCommand(t, "revoke", flags, "a")
		if p.awaitExitCode() == 76 {
			return false
		}
		p.wantExit(0, "")
		return strings.HasPrefix(p.stdout.String(), "a  free, and removed from the 1 node")
	})
	if n := servers[2].Client().Exists(t.Context(), "a").Val(); n != 0 {
		t.Error("the node still has the lock")
	}
}
