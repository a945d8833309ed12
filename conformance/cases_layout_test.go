package conformance

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The package's doc promises that an id leads to its source.
func TestCasesAreInTheFilesOfTheirGroups(t *testing.T) {
	for _, g := range groupsOf(append(storeChecks(), checks()...)) {
		stem := "case_" + g.name
		table := sourceOf(t, stem+".go")
		functions := table + sourceOf(t, stem+"_*.go")
		for _, c := range g.cases {
			row := regexp.MustCompile(`(?m)"` + c.id + `", .*, (\w+)[})],$`).FindStringSubmatch(table)
			switch {
			case row == nil:
				t.Errorf("%s.go has no row for %s that ends with the name of a function", stem, c.id)
			case !strings.Contains(functions, "\nfunc "+row[1]+"("):
				t.Errorf("%s runs %s, which is neither in %s.go nor in %[3]s_*.go", c.id, row[1], stem)
			}
		}
	}
}

// sourceOf returns the text of all files that match a pattern.
func sourceOf(t *testing.T, pattern string) string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return strings.ReplaceAll(all.String(), "\r\n", "\n")
}
