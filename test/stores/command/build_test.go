package command

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// dmutex must not need cgo, since its binaries are static. It must not import client-go's clientset
// either, which would double the build time.
func TestDmutexNeedsNoCgoAndNoClientset(t *testing.T) {
	t.Parallel()
	list := exec.Command("go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}} {{len .CgoFiles}}{{end}}", "../../../cmd/dmutex")
	list.Env = append(os.Environ(), "CGO_ENABLED=1") // otherwise files with cgo are left out
	out, err := list.Output()
	if err != nil || !strings.Contains(string(out), "modernc.org/sqlite 0\n") {
		t.Fatalf("got %v and no driver for SQLite in\n%s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		path, cgoFiles, _ := strings.Cut(strings.TrimSpace(line), " ")
		if cgoFiles != "0" || strings.HasPrefix(path, "k8s.io/client-go/kubernetes") {
			t.Errorf("dmutex imports %s, which has %s files with cgo", path, cgoFiles)
		}
	}
}
