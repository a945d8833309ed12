// Package storereport keeps the reports of the conformance suite that the manual links to.
package storereport

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Dir returns the Harness.Dir for a run of the suite in t. If DISTMUTEX_REPORTS names a folder, the
// report is copied there as name.txt when t ends, unless the run failed or was incomplete.
func Dir(t *testing.T, name string) string {
	t.Helper()
	reports := os.Getenv("DISTMUTEX_REPORTS")
	if reports == "" {
		return ""
	}
	if !filepath.IsAbs(reports) {
		t.Fatalf("DISTMUTEX_REPORTS is %q, want an absolute path, since each package runs in its own folder", reports)
	}
	dir := cmp.Or(os.Getenv("DISTMUTEX_CONFORMANCE_DIR"), t.TempDir())
	t.Cleanup(func() {
		written := filepath.Join(dir, strings.ReplaceAll(t.Name(), "/", "-"))
		if err := copyIfPassed(written, filepath.Join(reports, name+".txt")); err != nil {
			t.Errorf("the report of %s could not be stored: %v", name, err)
		}
	})
	return dir
}

// factsOfOneRun matches a report's duration, seed and date. They describe one run and not the
// store, so the manual leaves them out.
var factsOfOneRun = regexp.MustCompile(`; [\d.]+ s, seed \d+|, run on [\d-]+`)

// copyIfPassed copies the report from+".txt" to the path to, if from+".json" says that the backend
// passed the suite.
func copyIfPassed(from, to string) error {
	data, err := os.ReadFile(from + ".json")
	if err != nil {
		return err
	}
	var report struct{ Verdict string }
	if err := json.Unmarshal(data, &report); err != nil || report.Verdict != "kept" {
		return err
	}
	page, err := os.ReadFile(from + ".txt")
	if err != nil {
		return err
	}
	page = factsOfOneRun.ReplaceAll(page, nil)
	// Update the badge's link to the report's new file name.
	page = bytes.ReplaceAll(page, []byte(filepath.Base(from)+".txt"), []byte(filepath.Base(to)))
	return os.WriteFile(to, page, 0o644)
}
