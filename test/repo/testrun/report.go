package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// event is one line of go test -json or go build -json.
type event struct {
	Action     string
	Package    string
	Test       string
	Output     string
	ImportPath string // the package that is being built
}

// report is the state of a run.
type report struct {
	out         io.Writer
	begun       time.Time
	lastPrinted time.Time // when the last line was printed
	packages    map[string]*packageRun
	buildOutput map[string]string // compiler output, by package

	passed      int
	passedCases map[string]bool // keyed by testID.caseID
	failed      []testID
	skipped     map[string][]testID // keyed by reason
}

// testID names a test, or a whole package if the name is empty.
type testID struct {
	pkg, name string
}

// packageRun is a package whose tests run.
type packageRun struct {
	running map[string]*runningTest
	printed strings.Builder // output that belongs to no test

	// lastPassedOutput is the output of the last test that passed. After SIGQUIT, go test puts the
	// stacks there.
	lastPassedOutput string
}

type runningTest struct {
	begun   time.Time
	paused  bool // the test is paused in t.Parallel
	printed strings.Builder
}

func newReport(out io.Writer) *report {
	return &report{
		out: out, begun: time.Now(), lastPrinted: time.Now(),
		packages: make(map[string]*packageRun), buildOutput: make(map[string]string),
		passedCases: make(map[string]bool), skipped: make(map[string][]testID),
	}
}

func (r *report) printf(format string, args ...any) {
	fmt.Fprintf(r.out, format, args...)
	r.lastPrinted = time.Now()
}

func (r *report) add(e event) {
	switch e.Action {
	case "start":
		r.packages[e.Package] = &packageRun{running: make(map[string]*runningTest)}
		return
	case "build-output":
		r.buildOutput[e.ImportPath] += e.Output
		return
	case "build-fail":
		r.showFailure(e.ImportPath, r.buildOutput[e.ImportPath])
		return
	}
	s := r.packages[e.Package]
	switch {
	case s == nil: // the package could not be built, or has nothing to run
		if e.Action == "fail" {
			r.failPackage(e.Package)
		}
	case e.Test == "":
		r.handlePackageEvent(s, e)
	default:
		r.handleTestEvent(s, e)
	}
}

// handlePackageEvent handles an event that concerns a package and none of its tests.
func (r *report) handlePackageEvent(s *packageRun, e event) {
	switch e.Action {
	case "output":
		switch {
		case strings.HasPrefix(e.Output, "ok  \t"), strings.HasPrefix(e.Output, "FAIL\t"):
			r.printf("%s", e.Output)
		case e.Output != "FAIL\n" && e.Output != "PASS\n":
			s.printed.WriteString(e.Output)
		}
	case "fail":
		if len(s.running) > 0 {
			r.handleEarlyExit(e.Package, s)
		}
		r.showFailure(e.Package, s.printed.String())
		r.failPackage(e.Package)
		fallthrough
	case "pass", "skip":
		delete(r.packages, e.Package)
	}
}

// handleEarlyExit reports a package that crashed or timed out while tests were running. It records
// the whole package as failed, not those tests, since the cause may be a goroutine of an earlier
// test.
func (r *report) handleEarlyExit(pkg string, s *packageRun) {
	for _, name := range slices.Sorted(maps.Keys(s.running)) {
		r.skip(testID{pkg, name}, notCheckedPrefix+": its package has ended early")
		if t := s.running[name]; !t.paused {
			r.showFailure(pkg+" "+name+", which did not end", cmp.Or(t.printed.String(), "no output\n"))
		}
	}
	r.showFailure(pkg+", during or after the last test that passed", s.lastPassedOutput)
	r.printf("%s has ended early. Its tests that had not begun are not counted.\n", pkg)
	r.failed = append(r.failed, testID{pkg: pkg})
}

func (r *report) skip(id testID, why string) {
	r.skipped[why] = append(r.skipped[why], id)
}

// failPackage records the package as failed, unless a failure is already recorded for it or for one
// of its tests.
func (r *report) failPackage(pkg string) {
	if !slices.ContainsFunc(r.failed, func(id testID) bool { return id.pkg == pkg }) {
		r.failed = append(r.failed, testID{pkg: pkg})
	}
}

// showFailure prints the output of a failure, if there is any.
func (r *report) showFailure(what, printed string) {
	if printed != "" {
		r.printf("\n==== %s\n%s\n", what, printed)
	}
}

func (r *report) handleTestEvent(s *packageRun, e event) {
	t := s.running[e.Test]
	if t == nil {
		t = &runningTest{begun: time.Now()}
		s.running[e.Test] = t
	}
	switch e.Action {
	case "output":
		if !framingPattern.MatchString(e.Output) {
			t.printed.WriteString(e.Output)
		}
		return
	case "pause", "cont":
		t.paused = e.Action == "pause"
		return
	case "pass":
		// If a test calls Skip inside a synctest bubble, package testing reports it as passed. So
		// look for a skip message in its output.
		id := testID{e.Package, e.Test}
		if why := skipReason(t.printed.String()); strings.HasPrefix(why, notCheckedPrefix) {
			r.skip(id, why)
		} else {
			r.passed++
			r.passedCases[id.caseID()] = true
		}
		// Look for a data race even though the test passed: a race appears in the output of
		// whichever test was running at the time.
		if s.lastPassedOutput = t.printed.String(); strings.Contains(s.lastPassedOutput, "WARNING: DATA RACE") {
			r.showFailure(e.Package+", a race while "+e.Test+" passed", s.lastPassedOutput)
		}
	case "skip":
		r.skip(testID{e.Package, e.Test}, skipReason(t.printed.String()))
	case "fail":
		r.failed = append(r.failed, testID{e.Package, e.Test})
		r.showFailure(e.Package+" "+e.Test, t.printed.String())
	default: // the test goes on
		return
	}
	delete(s.running, e.Test)
}

// notCheckedPrefix starts the skip message of a test whose skipping leaves some behaviour
// unchecked.
const notCheckedPrefix = "not checked"

// framingPattern matches the lines with which go test says that a test begins, pauses or goes on.
var framingPattern = regexp.MustCompile(`^=== (RUN|PAUSE|CONT|NAME) `)

// positionPattern matches the source position at the start of a test's log line.
var positionPattern = regexp.MustCompile(`^ +\S+\.go:\d+: `)

// skipReason returns why a test was skipped: its last log line, without the position.
func skipReason(printed string) string {
	why := "no reason given"
	for line := range strings.Lines(printed) {
		if at := positionPattern.FindString(line); at != "" {
			why = strings.TrimSpace(line[len(at):])
		}
	}
	return why
}

// printProgress prints the counts so far, and the longest-running test of each running package.
func (r *report) printProgress() {
	var now []string
	for _, name := range slices.Sorted(maps.Keys(r.packages)) {
		s := r.packages[name]
		text := name[strings.LastIndex(name, "/")+1:]
		if longest := s.longestRunning(); longest != "" {
			text += fmt.Sprintf(" (%s for %v)", longest, time.Since(s.running[longest].begun).Round(time.Second))
		}
		now = append(now, text)
	}
	doing := cmp.Or(strings.Join(now, ", "), "building")
	r.printf("%8v  %d passed, %d failed; now %s\n", time.Since(r.begun).Round(time.Second), r.passed, len(r.failed), doing)
}

// longestRunning returns the test that has run longest, among those without a running subtest.
func (s *packageRun) longestRunning() (name string) {
	for _, other := range slices.Sorted(maps.Keys(s.running)) {
		t := s.running[other]
		if t.paused {
			continue
		}
		if name == "" || strings.HasPrefix(other, name+"/") || t.begun.Before(s.running[name].begun) {
			name = other
		}
	}
	return name
}
