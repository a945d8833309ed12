//go:build unix

package command

import (
	"slices"
	"testing"
)

func init() {
	situations = append(situations, &situation{"readers beside released clients", 0, testReaders})
}

func testReaders(t *testing.T, s *deployment) {
	h := newHost(t, s.url, s.env...)
	released := h.oldDmutexStarter()
	read := func(name string) *dmutexProcess {
		job := `echo in >"$0"; until [ -e "$0.end" ]; do sleep 0.2; done; echo $0 >>log`
		return h.start("run", "-s", "--ttl", "30s", "catalog", "--", "sh", "-c", job, name)
	}
	counts := func(readers int) {
		t.Helper()
		waitFor(t, "readers in the status", func() bool { return h.status("catalog").Readers == readers })
	}
	tries := func(start func(...string) *dmutexProcess, args ...string) int {
		return start(slices.Concat([]string{"run", "-n"}, args, []string{"catalog", "--", "true"})...).awaitExitCode()
	}

	first, second := read("first"), read("second")
	h.awaitLine("first")
	h.awaitLine("second")
	counts(2)
	for _, start := range []func(...string) *dmutexProcess{h.start, released} {
		waitFor(t, "refusal of a writer", func() bool {
			code := tries(start)
			if code == 0 {
				t.Fatal("a writer has the lock beside readers")
			}
			return code == 75
		})
	}

	writer := released("run", "--ttl", "30s", "catalog", "--", "sh", "-c", "echo writer >>log")
	waitFor(t, "the writer's place", func() bool { return h.status("catalog").Waiting > 0 })
	waitFor(t, "refusal of a reader", func() bool { return tries(h.start, "-s") == 75 })
	third, fourth := read("third"), read("fourth")
	for name, p := range map[string]*dmutexProcess{"first": first, "second": second} {
		h.writeFile(name+".end", "")
		p.wantExit(0, "")
	}
	writer.wantExit(0, "")
	h.awaitLine("third")
	h.awaitLine("fourth")
	if log := h.readLines("log"); len(log) != 3 || log[2] != "writer" {
		t.Errorf("the jobs have ended in the order %q, want the writer after two readers", log)
	}

	counts(2)
	revoke := h.start("revoke", "catalog")
	third.wantExit(76, "sh was stopped")
	fourth.wantExit(76, "sh was stopped")
	revoke.wantExit(0, "")
	released("run", "catalog", "--", "true").wantExit(0, "")
}
