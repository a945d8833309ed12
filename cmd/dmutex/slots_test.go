//go:build unix

package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestSlotsAdmitAtMostN(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	s := startRedis(t)
	for kind, flags := range map[string][]string{"server": backendFlags(s), "files": {"--backend", "file://" + t.TempDir()}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			flags = append(flags, "--slots", "2")
			var holders []*process
			slots := map[string]bool{}
			for range 2 {
				file := filepath.Join(t.TempDir(), "slot")
				holders = append(holders, startDmutex(t, runArgs(flags, "a", "--", "sh", "-c", "echo $DMUTEX_NAME $DMUTEX_SLOT ${DMUTEX_TOKEN#0} >"+file+"; exec sleep 600")...))
				if f := strings.Fields(awaitFile(t, file)); len(f) == 3 && f[0] == "a" {
					slots[f[1]] = true
				}
			}
			if !slots["0"] || !slots["1"] {
				t.Errorf("got the slots %v, want 0 and 1 with a name and a token", slots)
			}
			startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(75, "")
			wantWaitTimesOut(t, flags, 500*time.Millisecond)
			wantLines(t, outputOf(t, append(append([]string{"status"}, flags...), "a")...), "a#0  held", "a#1  held")
			wantLines(t, outputOf(t, "status", flags[0], flags[1], "a"), "a  free, but slots of that name are held")
			next := startDmutex(t, runArgs(flags, "a", "--", "sh", "-c", "exit 3")...)
			holders[1].signal(syscall.SIGTERM)
			next.wantExit(3, "")
		})
	}
	startDmutex(t, runArgs(backendFlags(s), "--slots", "0", "a", "--", "true")...).wantExit(64, "1 to 1000 slots")
}

func TestSemaphoreSlotBehavesLikeAnOrdinaryLock(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := startRedis(t)
	flags := append(backendFlags(s), "--slots", "1")
	file := filepath.Join(t.TempDir(), "pid")
	s.Kill()
	p := startDmutex(t, runArgs(flags, append([]string{"-n", "--ttl", "2s", "a"}, nestedShellsJob(file)...)...)...)
	// Give dmutex time to try while the server is down. If it is slower, it just finds the server
	// up.
	time.Sleep(500 * time.Millisecond)
	s.Restart()
	pids := awaitShellPIDs(t, file)
	s.Wipe()
	p.wantExit(76, "was stopped")
	wantProcessesGone(t, pids)

	startDmutex(t, runArgs(flags, append(append([]string{"a", "--", dmutexPath}, runArgs(flags)...), "a", "--", "true")...)...).wantExit(75, "would wait for itself")
	startDmutex(t, runArgs(flags, "--min-hold", "1h", "a", "--", "true")...).wantExit(0, "")
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(75, "")
	wantLines(t, outputOf(t, append(backendFlags(s), "status", "--json", "a")...), `.*"held":false,"slots_held":true`)
	wantLines(t, outputOf(t, append(backendFlags(s), "revoke", "a")...), "a  free, but slots of that name are held")
}

// Status must find a parked slot (one kept without a process) whatever its number. Any slot may be
// parked, since holders start their search at a random slot, and no process announces a parked
// slot.
func TestStatusMentionsAnySlotThatIsParked(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{backendFlags(startRedis(t)), {"--backend", "sqlite:" + filepath.Join(t.TempDir(), "locks.db")}} {
		for _, key := range []string{"a#999", "b#other"} {
			startCommand(t, "acquire", flags, "--for", "1h", key).wantExit(0, "")
		}
		wantLines(t, outputOf(t, append(flags, "status", "a", "b")...), "a  free, but slots of that name are held", "b  free$")
	}
}

func TestSlotsFlagIsParsedAsDecimal(t *testing.T) {
	t.Parallel()
	if got := outputOf(t, "status", "--backend", "file://"+t.TempDir(), "--slots", "010", "a"); !strings.Contains(got, "a#9") {
		t.Errorf("got\n%swant ten slots", got)
	}
}

func TestListShowsOnlyTheSlots(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	flags := backendFlags(startRedis(t))
	startDmutex(t, runArgs(flags, "--slots", "2", "a", "--", "sleep", "600")...)
	list := func(prefix string) string { return outputOf(t, append(append([]string{"list"}, flags...), prefix)...) }
	await(t, "lock with the number of slots", func() bool { return strings.Contains(list("a#n1"), "a#n1") })
	await(t, "slot in the list", func() bool { return strings.Contains(list("a"), "sleep") })
	if got := list("a"); strings.Contains(got, "#n") {
		t.Errorf("got\n%s", got)
	}
}
