package migrating

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestEveryCallInTheTablesIsRun(t *testing.T) {
	page := string(must(os.ReadFile("../../../../doc/migrating.md")))
	run := string(must(os.ReadFile("calls_test.go")))
	tables := regexp.MustCompile(`(?m)^\|.*\| distmutex \|\n(?:\|.*\n)+`).FindAllString(page, -1)
	if len(tables) != 4 {
		t.Fatalf("got %d tables of calls, want 4", len(tables))
	}
	code := regexp.MustCompile("`([^`]+)`")
	for row := range strings.Lines(strings.Join(tables, "")) {
		cells := strings.Split(row, "|")
		ours := cells[len(cells)-2]
		for _, call := range code.FindAllStringSubmatch(ours, -1) {
			// A plain "Unlock" in the table means the mutex's method, so it must not match
			// h.Unlock(ctx). The two differ: a mutex's Unlock ends the current hold, whoever took
			// it.
			if !regexp.MustCompile(`[^.\w]` + regexp.QuoteMeta(call[1]) + `\W`).MatchString(run) {
				t.Errorf("calls_test.go does not run %s", call[0])
			}
		}
	}
}
