package manual_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The example backend in package backend must be identical to small/small.go, because the
// conformance suite runs only on the latter.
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
