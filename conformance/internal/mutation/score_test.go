package mutation_test

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/distmutex/distmutex/conformance/internal/mutation"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// subject is a code example from the manual. The test mutates its methods.
type subject struct {
	name      string // names its files in testdata: NAME_test.go.txt and NAME-harmless.txt
	file      string
	receivers []string
}

var subjects = []subject{
	{"backend", "../../../backend/example_small_test.go", []string{"Backend", "record"}},
	{"store", "../../../backend/cas/example_test.go", []string{"mapStore"}},
}

// The suite must fail each mutant that is not listed as harmless. Each mutant runs in its own
// process, since it may hang or crash.
func TestTheSuiteNoticesMutants(t *testing.T) {
	effort.Long(t, "the suite on mutants of the small backend and the small store")
	for _, s := range subjects {
		t.Run(s.name, func(t *testing.T) {
			binary, mutants := s.build(t)
			if failure := runSuite(t, binary, ""); failure != "" {
				t.Fatalf("the suite fails the original: %s", failure)
			}
			harmless := s.harmlessMutants(t)
			var noticed, survived atomic.Int32
			t.Cleanup(func() { t.Logf("%d mutants were noticed, and %d survived", noticed.Load(), survived.Load()) })
			for i, m := range mutants {
				reason, listed := harmless[m.Name]
				delete(harmless, m.Name)
				t.Run(strconv.Itoa(i), func(t *testing.T) {
					t.Parallel()
					switch failure := runSuite(t, binary, m.Name); {
					case failure != "" && listed:
						t.Errorf("%s\nis listed as harmless (%s), but the suite says: %s", m.Name, reason, failure)
					case failure != "":
						noticed.Add(1)
						t.Logf("%s\n%s", m.Name, failure)
					case listed:
						survived.Add(1)
					default:
						survived.Add(1)
						t.Errorf("survives: %s", m.Name)
					}
				})
			}
			for name := range harmless {
				t.Errorf("listed as harmless, but there is no such mutant: %s", name)
			}
		})
	}
}

// failurePattern matches the output line in which the suite or the runtime reports a failure.
var failurePattern = regexp.MustCompile(`(broken rule|wrong harness|panic:|fatal error:).*`)

// runSuite returns the first failure of the suite on a mutant, or "" if it passes.
func runSuite(t *testing.T, binary, mutant string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), binary, "-test.run=^TestSuite$", "-test.failfast")
	cmd.Env = append(os.Environ(), "DISTMUTEX_MUTANT="+mutant, "DISTMUTEX_CONFORMANCE_DIR=")
	out, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}
	failure := failurePattern.Find(out)
	if failure == nil {
		t.Fatalf("%s: the run failed without a verdict: %v\n%s", mutant, err, out)
	}
	return string(failure)
}

// compileErrorPattern matches an error in the code of a mutant.
var compileErrorPattern = regexp.MustCompile(`(?m)^\S*mutant(\d+):\d+`)

// build compiles one test binary with all mutants that the compiler accepts.
func (s subject) build(t *testing.T) (binary string, mutants []mutation.Mutant) {
	t.Helper()
	source := regexp.MustCompile(`(?m)^package \w+`).ReplaceAllString(mustReadFile(t, s.file), "package subject_test")
	file, err := mutation.Parse(source)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	binary = filepath.Join(dir, "subject.test")
	woven := filepath.Join(dir, "woven.go")
	overlay := writeOverlay(t, dir, map[string]string{
		"subject/woven_test.go":   woven,
		"subject/clients_test.go": "testdata/" + s.name + "_test.go.txt",
		"subject/run_test.go":     "testdata/run_test.go.txt",
	})
	for mutants = file.Mutants(s.receivers...); len(mutants) > 0; {
		mustWriteFile(t, woven, []byte(file.Weave(mutants, "mutant")))
		out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-gcflags=-e", "-overlay", overlay, "-o", binary, "./subject").CombinedOutput()
		if err == nil {
			return binary, mutants
		}
		rejected := make(map[string]bool)
		for _, match := range compileErrorPattern.FindAllSubmatch(out, -1) {
			i, _ := strconv.Atoi(string(match[1]))
			rejected[mutants[i].Name] = true
		}
		if len(rejected) == 0 {
			t.Fatalf("go test -c: %v\n%s", err, bytes.TrimSpace(out))
		}
		mutants = slices.DeleteFunc(mutants, func(m mutation.Mutant) bool { return rejected[m.Name] })
	}
	t.Fatalf("%s has no mutant that compiles", s.file)
	return "", nil
}

// harmlessMutants maps the name of each mutant that keeps the contract to why it is harmless. In
// the testdata file, a line that begins with # gives the reason for the names below it.
func (s subject) harmlessMutants(t *testing.T) map[string]string {
	t.Helper()
	reasons := make(map[string]string)
	var reason string
	for line := range strings.Lines(mustReadFile(t, "testdata/"+s.name+"-harmless.txt")) {
		line = strings.TrimSpace(line)
		if text, ok := strings.CutPrefix(line, "# "); ok {
			reason = text
		} else if line != "" {
			reasons[line] = reason
		}
	}
	return reasons
}

// writeOverlay writes a file for go build -overlay, and returns its path.
func writeOverlay(t *testing.T, dir string, replace map[string]string) string {
	t.Helper()
	text, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "overlay.json")
	mustWriteFile(t, path, text)
	return path
}

func mustReadFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "\r\n", "\n")
}

func mustWriteFile(t *testing.T, path string, text []byte) {
	t.Helper()
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}
