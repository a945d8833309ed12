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
	if ranApart(t) {
		return
	}
	s := server(t)
	for kind, flags := range map[string][]string{"server": at(s), "files": {"--backend", "file://" + t.TempDir()}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			flags = append(flags, "--slots", "2")
			var holders []*process
			slots := map[string]bool{}
			for range 2 {
				file := filepath.Join(t.TempDir(), "slot")
				holders = append(holders, start(t, run(flags, "a", "--", "sh", "-c", "echo $DMUTEX_NAME $DMUTEX_SLOT ${DMUTEX_TOKEN#0} >"+file+"; exec sleep 600")...))
				if f := strings.Fields(awaitFile(t, file)); len(f) == 3 && f[0] == "a" {
					slots[f[1]] = true
				}
			}
			if !slots["0"] || !slots["1"] {
				t.Errorf("got the slots %v, want 0 and 1 with a name and a token", slots)
			}
			start(t, run(flags, "-n", "a", "--", "true")...).want(75, "")
			waitsInVain(t, flags, 500*time.Millisecond)
			says(t, printed(t, append(append([]string{"status"}, flags...), "a")...), "a#0  held", "a#1  held")
			says(t, printed(t, "status", flags[0], flags[1], "a"), "a  free, but slots of that name are held")
			next := start(t, run(flags, "a", "--", "sh", "-c", "exit 3")...)
			holders[1].signal(syscall.SIGTERM)
			next.want(3, "")
		})
	}
	start(t, run(at(s), "--slots", "0", "a", "--", "true")...).want(64, "1 to 1000 slots")
}

func TestSlotIsWaitedForLostAndParkedLikeALock(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	s := server(t)
	flags := append(at(s), "--slots", "1")
	file := filepath.Join(t.TempDir(), "pid")
	s.Kill()
	p := start(t, run(flags, append([]string{"-n", "--ttl", "2s", "a"}, tree(file)...)...)...)
	time.Sleep(500 * time.Millisecond) // it has tried by then; if not, it finds the server up
	s.Restart()
	pids := awaitTree(t, file)
	s.Wipe()
	p.want(76, "was stopped")
	gone(t, pids)

	start(t, run(flags, append(append([]string{"a", "--", program}, run(flags)...), "a", "--", "true")...)...).want(75, "would wait for itself")
	start(t, run(flags, "--min-hold", "1h", "a", "--", "true")...).want(0, "")
	start(t, run(flags, "-n", "a", "--", "true")...).want(75, "")
	says(t, printed(t, append(at(s), "status", "--json", "a")...), `.*"held":false,"slots_held":true`)
	says(t, printed(t, append(at(s), "revoke", "a")...), "a  free, but slots of that name are held")
}

// A holder begins at a random slot, and no process announces one that is parked.
func TestStatusMentionsAnySlotThatIsParked(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{at(server(t)), {"--backend", "sqlite:" + filepath.Join(t.TempDir(), "locks.db")}} {
		for _, key := range []string{"a#999", "b#other"} {
			verb(t, "acquire", flags, "--for", "1h", key).want(0, "")
		}
		says(t, printed(t, append(flags, "status", "a", "b")...), "a  free, but slots of that name are held", "b  free$")
	}
}

func TestSlotsAreDecimal(t *testing.T) {
	t.Parallel()
	if got := printed(t, "status", "--backend", "file://"+t.TempDir(), "--slots", "010", "a"); !strings.Contains(got, "a#9") {
		t.Errorf("got\n%swant ten slots", got)
	}
}

func TestListShowsOnlyTheSlots(t *testing.T) {
	long(t)
	t.Parallel()
	flags := at(server(t))
	start(t, run(flags, "--slots", "2", "a", "--", "sleep", "600")...)
	list := func(prefix string) string { return printed(t, append(append([]string{"list"}, flags...), prefix)...) }
	await(t, "lock with the number of slots", func() bool { return strings.Contains(list("a#n1"), "a#n1") })
	await(t, "slot in the list", func() bool { return strings.Contains(list("a"), "sleep") })
	if got := list("a"); strings.Contains(got, "#n") {
		t.Errorf("got\n%s", got)
	}
}
