// Package dropin compares adapters/redsync and adapters/redislock with their originals.
package dropin

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// importRewriter rewrites import paths, which is the only change that doc/migrating.md requires of
// a program.
var importRewriter = strings.NewReplacer(
	"github.com/go-redsync/redsync/v4/redis/goredis/v8", "github.com/distmutex/distmutex/adapters/redsync/redis/goredisv8",
	"github.com/go-redsync/redsync/v4", "github.com/distmutex/distmutex/adapters/redsync",
	"github.com/bsm/redislock", "github.com/distmutex/distmutex/adapters/redislock",
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func commandOutput(t *testing.T, command string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, command, args...)
	cmd.Env = append(os.Environ(), "GORACE=atexit_sleep_ms=0")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s%s", command, args, err, out, &stderr)
	}
	return string(out)
}

// raceFlag returns the -race flag with which this test was built.
func raceFlag() string {
	info, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return "-race"
	}
	return "-race=false"
}

// buildProgram builds the program from edited copies of its files.
func buildProgram(t *testing.T, edit func(name, text string) string) (executable string) {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	copies := map[string]string{}
	for _, path := range must(filepath.Glob("program/*.go")) {
		name := filepath.Base(path)
		copies[path] = write(name, []byte(edit(name, string(must(os.ReadFile(path))))))
	}
	overlay := write("overlay.json", must(json.Marshal(struct{ Replace map[string]string }{copies})))
	executable = filepath.Join(dir, "program")
	commandOutput(t, "go", "build", raceFlag(), "-buildvcs=false", "-ldflags=-w", "-overlay", overlay, "-o", executable, "./program")
	return executable
}

func TestProgramBehavesAsWithTheOriginals(t *testing.T) {
	t.Parallel()
	original := buildProgram(t, func(_, text string) string { return text })
	ours := buildProgram(t, func(_, text string) string { return importRewriter.Replace(text) })
	onSessions := buildProgram(t, func(name, text string) string {
		if name == "connect.go" {
			return string(must(os.ReadFile("testdata/connect.go")))
		}
		return importRewriter.Replace(text)
	})
	if modules := commandOutput(t, "go", "version", "-m", ours); importRewriter.Replace(modules) != modules {
		t.Fatalf("the changed program still contains an original:\n%s", modules)
	}
	scenarios := strings.Fields(commandOutput(t, original))

	redistest.Every(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		servers := redistest.Start(t, f, 3)
		up := redistest.Addrs(servers)
		down := []string{redistest.Unused(t), redistest.Unused(t)}
		compareWith := func(driver, scenario, where, program string, addrs ...string) {
			t.Run(scenario+"/"+where, func(t *testing.T) {
				run := func(program string) []string {
					for _, s := range servers {
						s.Wipe()
						must(s.Look().ScriptFlush(t.Context()).Result())
					}
					return strings.Split(commandOutput(t, program, append([]string{"-driver", driver, scenario}, addrs...)...), "\n")
				}
				wantSameLines(t, run(program), run(original))
			})
		}
		compare := func(scenario, where, program string, addrs ...string) {
			compareWith("go-redis-9", scenario, where, program, addrs...)
		}
		compareOtherDrivers := func(scenario, addr string) {
			for _, driver := range []string{"go-redis-8", "redigo"} {
				compareWith(driver, scenario, driver, ours, addr)
			}
		}
		for _, name := range scenarios {
			if strings.Contains(name, "/mocks/") {
				compare(name, "no server", ours)
				continue
			}
			if strings.Contains(name, "/outage/") {
				compare(name, "the only server", ours, down[0])
				compare(name, "a minority", ours, up[0], down[0], up[1])
				compare(name, "a majority", ours, down[0], up[0], down[1])
				compareOtherDrivers(name, down[0])
				continue
			}
			compare(name, "one server", ours, up[0])
			if strings.HasPrefix(name, "redsync/") {
				compare(name, "three servers", ours, up...)
				compareOtherDrivers(name, up[0])
			}
			if strings.Contains(name, "/calls/") {
				compare(name, "sessions", onSessions, up[0])
			}
		}
	})
}

func wantSameLines(t *testing.T, got, want []string) {
	t.Helper()
	t.Logf("the original prints:\n%s", strings.Join(want, "\n"))
	if len(got) != len(want) || len(want) < 3 {
		t.Fatalf("ours prints:\n%s", strings.Join(got, "\n"))
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("line %d:\ngot  %s\nwant %s", i+1, got[i], want[i])
		}
	}
}
