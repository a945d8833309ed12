package manual_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Each message that doc/troubleshooting.md quotes must exist in the source.
func TestTroubleshootingPageMatchesErrorMessages(t *testing.T) {
	page := readPages(t)["doc/troubleshooting.md"]
	var rows []string
	for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllStringSubmatch(page, -1) {
		rows = append(rows, m[1])
	}
	all := readSourceText(t, "backend") + readSourceText(t, "mutex") + readSourceText(t, "fencing") + readSourceText(t, "retry") + readSourceText(t, "telemetry") +
		readSourceText(t, "internal/wake") + readSourceText(t, "internal/limit")
	for _, row := range rows {
		if !strings.Contains(all, row) {
			t.Errorf("no message has the words of the page: %s", row)
		}
	}
	if len(rows) < 20 {
		t.Errorf("%d rows were found; was the page read correctly?", len(rows))
	}
}

// readSourceText returns the text of all Go and Lua files below folder, except tests.
func readSourceText(t *testing.T, folder string) string {
	var all strings.Builder
	err := filepath.WalkDir(filepath.Join(repoRoot, folder), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasSuffix(path, "_test.go") || !slices.Contains([]string{".go", ".lua"}, filepath.Ext(path)) {
			return err
		}
		text, err := os.ReadFile(path)
		all.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}
