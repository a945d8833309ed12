package sim_test

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"
)

// tallyPrefix begins the line with a child's result.
const tallyPrefix = "tally "

// binaryDir returns the folder for the binaries of child processes. The first call creates it.
var binaryDir = sync.OnceValues(func() (string, error) { return os.MkdirTemp("", "sim") })

func TestMain(m *testing.M) {
	flag.Parse()
	// Collect garbage less often. The heap is small, and collecting it would take a quarter of the
	// run time.
	debug.SetGCPercent(800)
	status := m.Run()
	if !*printTally {
		if dir, err := binaryDir(); err == nil {
			os.RemoveAll(dir)
		}
	}
	os.Exit(status)
}

var unchangedBuild struct {
	once   sync.Once
	binary string
}

// unchangedBinary returns a test binary that is built from the unedited source, without deliberate
// bugs.
func unchangedBinary(t *testing.T) string {
	t.Helper()
	unchangedBuild.once.Do(func() { unchangedBuild.binary = buildTestBinary(t, "plain", "", simDir) })
	if unchangedBuild.binary == "" {
		t.Fatal("the simulation was not built")
	}
	return unchangedBuild.binary
}

// buildTestBinary compiles a package's tests, with the overlay if there is one. It leaves out the
// race detector, which slows the simulation down.
func buildTestBinary(t *testing.T, name, overlay, pkg string) string {
	t.Helper()
	dir, err := binaryDir()
	if err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(dir, name)
	args := []string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", binary}
	if overlay != "" {
		args = append(args, "-overlay", overlay)
	}
	cmd := exec.Command("go", append(args, "./"+pkg)...)
	cmd.Dir = rootDir
	cmd.Env = append(os.Environ(), "GOFLAGS=-race=false")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go %s: %v\n%s", strings.Join(cmd.Args[1:], " "), err, out)
	}
	return binary
}

// runInChild runs schedules in a child process on one core, so that only the schedule decides the
// order of events.
func runInChild(ctx context.Context, binary string, flags ...string) (tally, error) {
	cmd := exec.CommandContext(ctx, binary, append([]string{"-test.run=^TestSchedules$", "-test.timeout=0", "-tally", fmt.Sprint("-former=", *useReducedPlans), fmt.Sprint("-duels=", *useDuels)}, flags...)...)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	out, err := cmd.CombinedOutput()
	var all tally
	for line := range bytes.Lines(out) {
		if text, ok := bytes.CutPrefix(line, []byte(tallyPrefix)); ok {
			return all, json.Unmarshal(text, &all)
		}
	}
	return all, fmt.Errorf("no result: %w\n%s", err, out[max(0, len(out)-4000):])
}

// runOnAllCores runs batches of seeds in child processes. The function next returns the first seed
// of each batch, or false to stop.
func runOnAllCores(t *testing.T, binary string, batch int64, flag string, next func() (first int64, ok bool)) tally {
	t.Helper()
	var (
		mu      sync.Mutex
		all     tally
		workers sync.WaitGroup
	)
	for range runtime.NumCPU() {
		workers.Go(func() {
			for {
				mu.Lock()
				from, ok := next()
				mu.Unlock()
				if !ok {
					return
				}
				some, err := runInChild(t.Context(), binary, flag, fmt.Sprint("-first=", from), fmt.Sprint("-schedules=", batch))
				mu.Lock()
				all.merge(some)
				mu.Unlock()
				if err != nil {
					t.Errorf("seeds from %d: %v", from, err)
					return
				}
			}
		})
	}
	workers.Wait()
	return all
}

// batchesUpTo returns a function for runOnAllCores. Each call returns the first seed of the next
// batch, and reports false once n seeds have been handed out.
func batchesUpTo(first, n, batch int64) func() (int64, bool) {
	from := first
	return func() (int64, bool) {
		from += batch
		return from - batch, from-batch < first+n
	}
}

// batchesDuring returns a function for runOnAllCores. Each call returns the first seed of the next
// batch, and reports false once the time d has passed.
func batchesDuring(first, batch int64, d time.Duration) func() (int64, bool) {
	from, begun := first, time.Now()
	return func() (int64, bool) {
		from += batch
		return from - batch, time.Since(begun) < d
	}
}
