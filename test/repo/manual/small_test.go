package manual_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The suite runs on the manual's copy of the small backend, so the example must not differ from
// that copy.
func TestBackendExampleMatchesManual(t *testing.T) {
	example, err := os.ReadFile(filepath.Join(repoRoot, "backend", "example_small_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	_, code, found := strings.Cut(readGoFiles(t)[filepath.Join("small", "small.go")], "\n)\n")
	if !found || !strings.Contains(string(example), code) {
		t.Error("backend/example_small_test.go does not have the code of small/small.go")
	}
}
