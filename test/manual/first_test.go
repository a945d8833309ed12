package manual_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/redistest"
)

// The README's program runs unchanged, except for the server's address.
func TestFirstProgramOnAServer(t *testing.T) {
	const file, address = "first/main.go", "localhost:6379" // never dialled
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Count(string(text), address) != 1 {
		t.Fatalf("%s does not name %s once", file, address)
	}
	server := redistest.Start(t, redistest.Flavours()[0], 1)[0]
	here := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(here, []byte(strings.Replace(string(text), address, server.Addr, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	path, err := filepath.Abs(file)
	if err != nil {
		t.Fatal(err)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{path: here}})
	if err != nil {
		t.Fatal(err)
	}
	replaced := filepath.Join(t.TempDir(), "overlay.json")
	if err := os.WriteFile(replaced, overlay, 0o600); err != nil {
		t.Fatal(err)
	}
	out := goRun(t, "-overlay", replaced, "./test/manual/first")
	if !regexp.MustCompile(`^one process at a time\nthe report is ours, with token [1-9]\d*\n$`).MatchString(out) {
		t.Errorf("it prints %q", out)
	}
}
