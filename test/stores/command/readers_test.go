//go:build unix

package command

import (
	"slices"
	"testing"
)

func init() {
	situations = append(situations, &situation{"readers beside released clients", 0, testReaders})
}

func testReaders(t *testing.T, s *site) {
	h := newHost(t, s.url, s.env...)
	released := h.released()
	read := func(name string) *process {
		job := `echo in >"$0"; until [ -e "$0.end" ]; do sleep 0.2; done; echo $0 >>log`
		return h.start("run", "-s", "--ttl", "30s", "catalog", "--", "sh", "-c", job, name)
	}
	counts := func(readers int) {
		t.Helper()
		await(t, "readers in the status", func() bool { return h.status("catalog").Readers == readers })
	}
	tries := func(start func(...string) *process, args ...string) int {
		return start(slices.Concat([]string{"run", "-n"}, args, []string{"catalog", "--", "true"})...).code()
	}

	first, second := read("first"), read("second")
	h.awaitLine("first")
	h.awaitLine("second")
	counts(2)
	for _, start := range []func(...string) *process{h.start, released} {
		await(t, "refusal of a writer", func() bool {
			code := tries(start)
			if code == 0 {
				t.Fatal("a writer has the lock beside readers")
			}
			return code == 75
		})
	}

	writer := released("run", "--ttl", "30s", "catalog", "--", "sh", "-c", "echo writer >>log")
	await(t, "the writer's place", func() bool { return h.status("catalog").Waiting > 0 })
	await(t, "refusal of a reader", func() bool { return tries(h.start, "-s") == 75 })
	third, fourth := read("third"), read("fourth")
	for name, p := range map[string]*process{"first": first, "second": second} {
		h.write(name+".end", "")
		p.want(0, "")
	}
	writer.want(0, "")
	h.awaitLine("third")
	h.awaitLine("fourth")
	if log := h.lines("log"); len(log) != 3 || log[2] != "writer" {
		t.Errorf("the jobs have ended in the order %q, want the writer after two readers", log)
	}

	counts(2)
	revoke := h.start("revoke", "catalog")
	third.want(76, "sh was stopped")
	fourth.want(76, "sh was stopped")
	revoke.want(0, "")
	released("run", "catalog", "--", "true").want(0, "")
}
