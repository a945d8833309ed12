package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

// summarize prints the final summary. For each failed test it prints a command that reruns the
// test, and repeat is the start of that command.
func (r *report) summarize(repeat string, listSkips bool) {
	r.printf("\nTook %v.\n", time.Since(r.begun).Round(time.Second))
	r.summarizeSkips(listSkips)

	if len(r.failed) > 0 {
		r.printf("To repeat what failed:\n")
	}
	for _, id := range r.failed {
		// Leave out a test that has a failed subtest, since the subtest is quicker to repeat.
		if !slices.ContainsFunc(r.failed, id.isParentOf) {
			r.printf("  %s %s\n", repeat, id.arguments())
		}
	}

	skipped := 0
	for _, tests := range r.skipped {
		skipped += len(tests)
	}
	r.printf("%d passed, %d failed, %d skipped\n", r.passed, len(r.failed), skipped)
}

// repeatCommand returns a go test command with the same effort level as a run with these arguments.
func repeatCommand(args []string) string {
	command := "go test -count=1"
	if effort.IsLong() {
		command = "DISTMUTEX_LONG=1 " + command
	}
	for _, arg := range args {
		name, _, _ := strings.Cut(arg, "=")
		if slices.Contains([]string{"-race", "-short", "-parallel", "-timeout"}, name) {
			command += " " + arg
		}
	}
	return command
}

// runPatternsForMakeFull returns a line for each package in which effort.Full has skipped tests:
// the package, a space, and a pattern for go test -run that selects them.
func (r *report) runPatternsForMakeFull() string {
	patterns := make(map[string][]string)
	for why, tests := range r.skipped {
		if !strings.HasPrefix(why, effort.LeftToFull) {
			continue
		}
		for _, id := range tests {
			patterns[id.pkg] = append(patterns[id.pkg], id.pattern())
		}
	}
	var lines strings.Builder
	for _, pkg := range slices.Sorted(maps.Keys(patterns)) {
		slices.Sort(patterns[pkg])
		fmt.Fprintln(&lines, pkg, strings.Join(patterns[pkg], "|"))
	}
	return lines.String()
}

func (id testID) isParentOf(other testID) bool {
	return id.pkg == other.pkg && strings.HasPrefix(other.name, id.name+"/")
}

// pattern returns the value of -run that selects only this test.
func (id testID) pattern() string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(id.name), "/", "$/^") + "$"
}

// arguments returns the arguments of go test that select this test, quoted for a shell.
func (id testID) arguments() string {
	if id.name == "" {
		return id.pkg
	}
	return fmt.Sprintf("-run '%s' %s", strings.ReplaceAll(id.pattern(), `'`, `'\''`), id.pkg)
}
