package model_test

import (
	"embed"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

//go:embed *.pml
var models embed.FS

// checker runs Spin on one model, in a folder of its own.
type checker struct {
	t     *testing.T
	spin  string
	dir   string
	model string
	flags []string
	cpu   time.Duration // the CPU time of all programs that the checker has run
}

// findSpin returns the program that scripts/servers.sh has fetched, or the one on PATH.
func findSpin(t *testing.T) string {
	t.Helper()
	missing := t.Skip
	if os.Getenv("DISTMUTEX_REQUIRE_SERVERS") != "" {
		missing = t.Fatal
	}
	if _, err := exec.LookPath("gcc"); err != nil {
		missing("not checked: Spin needs gcc")
	}
	cache, _ := os.UserCacheDir()
	for _, program := range []string{filepath.Join(cache, "distmutex", "servers-1", "spin", "spin"), "spin"} {
		if path, err := exec.LookPath(program); err == nil {
			return path
		}
	}
	missing("not checked: Spin was not found; run scripts/servers.sh spin")
	return ""
}

func newChecker(t *testing.T, spin, model, switches string) *checker {
	t.Helper()
	c := &checker{t: t, spin: spin, dir: t.TempDir(), model: model}
	for s := range strings.FieldsSeq(switches) {
		c.flags = append(c.flags, "-D"+s)
	}
	if err := os.CopyFS(c.dir, models); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *checker) run(program string, args ...string) (string, error) {
	cmd := exec.CommandContext(c.t.Context(), program, args...)
	cmd.Dir = c.dir
	out, err := cmd.CombinedOutput()
	if p := cmd.ProcessState; p != nil {
		c.cpu += p.UserTime() + p.SystemTime()
	}
	return string(out), err
}

func (c *checker) mustRun(program string, args ...string) string {
	c.t.Helper()
	out, err := c.run(program, args...)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return out
}

// search runs a breadth-first search, which finds a shortest counterexample, and returns the
// report. The search stores whole states, so it misses no state. The argument memory is its memory
// limit in MB.
func (c *checker) search(memory string, args ...string) string {
	c.t.Helper()
	c.mustRun(c.spin, append(c.flags, "-a", c.model)...)
	c.mustRun("gcc", "-O1", "-w", "-DSAFETY", "-DBFS", "-DNOREDUCE", "-DMEMLIM="+memory, "-o", "pan", "pan.c")
	return c.mustRun(filepath.Join(c.dir, "pan"), append(args, "-n", "-w23")...)
}

// trace returns the steps of the counterexample that search has found. The search must have run
// with the preprocessor switch TRACE.
func (c *checker) trace() string {
	// Ignore the error, since Spin stops its replay at the violation.
	out, _ := c.run(c.spin, append(c.flags, "-T", "-t", c.model)...)
	return strings.Join(stepLine.FindAllString(out, -1), "\n")
}

var (
	stepLine      = regexp.MustCompile(`(?m)^(node \d|server \d|client \d|TICK).*`)
	violationLine = regexp.MustCompile(`assertion violated (\w+) `)
	statesLine    = regexp.MustCompile(`\S+ states, stored`)
	completeRun   = regexp.MustCompile(`(?s)Full statespace search.*assertion violations\s+\+.*errors: 0\n.*pan: elapsed time`)
	cutShort      = regexp.MustCompile(`(?i)warning|error:|too small|memlim|out of memory|interrupted`)
)

var errIncomplete = errors.New("the search is incomplete, and proves nothing")

// violatedProperty returns the property that Spin's report shows to be violated. It returns
// noViolation only if the report says that the search has visited every state. The exit code does
// not show whether the search was complete.
func violatedProperty(report string) (property, error) {
	if m := violationLine.FindStringSubmatch(report); m != nil {
		return property(m[1]), nil
	}
	if cutShort.MatchString(report) || !completeRun.MatchString(report) {
		return "", errIncomplete
	}
	return noViolation, nil
}
