package suite

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each case's file and function must be named after its id, as the package's doc promises.
func TestCasesAreInTheFilesOfTheirGroups(t *testing.T) {
	spelling := strings.NewReplacer("line/", "queue", "/", "", "-", "")
	for _, g := range groupsOf(append(storeChecks(), backendChecks()...)) {
		stem := "case_" + g.name
		table := sourceOf(t, stem+".go")
		functions := table + sourceOf(t, stem+"_*.go")
		for _, c := range g.cases {
			name := spelling.Replace(c.id)
			row := regexp.MustCompile(`"` + c.id + `", .*, ((?i)` + name + `)[})],\n`).FindStringSubmatch(table)
			switch {
			case row == nil:
				t.Errorf("%s.go has no row for %s whose function is named after that id", stem, c.id)
			case !strings.Contains(functions, "\nfunc "+row[1]+"("):
				t.Errorf("%s runs %s, which is neither in %s.go nor in %s_*.go", c.id, row[1], stem, stem)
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
