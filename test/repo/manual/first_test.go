package manual_test

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

var firstProgramOutput = regexp.MustCompile(`^[\d/]+ [\d:]+ the report is ours\n$`)

func TestFirstProgramNeedsNoServer(t *testing.T) {
	open := regexp.MustCompile(`(?s)b, err := redis.Open.*?defer b.Close\(ctx\)`).FindString(readPages(t)["README.md"])
	program := buildFirstProgram(t, map[string]string{
		`backend/redis"`:      `backend/memory"`,
		open:                  "",
		"mutex.NewSession(b,": "mutex.NewSession(memory.New(nil),",
	})
	out, err := exec.CommandContext(t.Context(), program).CombinedOutput()
	if err != nil || !firstProgramOutput.Match(out) {
		t.Errorf("it prints %q, and ends with %v", out, err)
	}
}

func TestFirstProgramOnRedis(t *testing.T) {
	program := buildFirstForRedis(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	t.Run("with a server", func(t *testing.T) {
		server := redistest.Start(t, redistest.Flavours()[0], 1)[0]
		out, err := exec.CommandContext(ctx, program, server.Addr).CombinedOutput()
		if err != nil || !firstProgramOutput.Match(out) {
			t.Errorf("it prints %q, and ends with %v", out, err)
		}
	})

	t.Run("with a wrong password", func(t *testing.T) {
		redistest.NeedsReal(t, redistest.Flavours()[0])
		server := redistest.Start(t, redistest.Flavours()[0], 1)[0]
		out, err := exec.CommandContext(ctx, program, "nobody:wrong@"+server.Addr).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "WRONGPASS") {
			t.Errorf("it prints %q, and ends with %v", out, err)
		}
	})

	t.Run("without", func(t *testing.T) {
		address := redistest.Unused(t)
		cmd := exec.CommandContext(ctx, program, address)
		stderr, err := cmd.StderrPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()
		want := "distmutex: the lock server " + address + " can't be used, and Lock keeps waiting for it"
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			t.Log(lines.Text())
			if strings.Contains(lines.Text(), want) {
				if strings.Count(lines.Text(), "keeps waiting") > 1 {
					t.Error("the line repeats itself")
				}
				return
			}
		}
		t.Errorf("it never says %q", want)
	})
}

// buildFirstForRedis builds the README's first program, which then takes the server's address as its
// argument, and also uses mutex.Locker as the README shows.
func buildFirstForRedis(t *testing.T) (program string) {
	t.Helper()
	locker := regexp.MustCompile("(?s)var mu sync.Locker.*?defer mu.Unlock\\(\\)\n").FindString(readPages(t)["README.md"])
	if locker == "" {
		t.Fatal("the README does not show the Locker")
	}
	return buildFirstProgram(t, map[string]string{
		`"redis://localhost:6379"`: `"redis://" + os.Args[1]`, // the first address is never dialled
		`backend/redis"`:           `backend/redis"; "os"; "sync"`,
		"var m mutex.Mutex":        locker + "var m mutex.Mutex",
	})
}

// buildFirstProgram builds the README's first program, with each key of replacements replaced by its
// value. It fails if a key is missing, so that no test dials the address in the README.
func buildFirstProgram(t *testing.T, replacements map[string]string) (program string) {
	t.Helper()
	path, err := filepath.Abs("first/main.go")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	changed := string(text)
	for old, replacement := range replacements {
		if n := strings.Count(changed, old); n != 1 {
			t.Fatalf("the first program has %q %d times, want once", old, n)
		}
		changed = strings.Replace(changed, old, replacement, 1)
	}

	dir := t.TempDir()
	write := func(name string, text []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {path: write("main.go", []byte(changed))}})
	if err != nil {
		t.Fatal(err)
	}
	program = filepath.Join(dir, "first")
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-w",
		"-overlay", write("overlay.json", overlay), "-o", program, "./first")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program
}
