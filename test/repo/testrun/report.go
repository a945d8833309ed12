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
	ImportPath string // of what is built
}

// report is the state of a run.
type report struct {
	out    io.Writer
	begun  time.Time
	said   time.Time // when the last line was printed
	suites map[string]*suite
	builds map[string]string // compiler output, by package

	passed      int
	passedCases map[string]bool // by testID.caseID
	failed      []testID
	skipped     map[string][]testID // by reason
}

// testID names a test, or a whole package if the name is empty.
type testID struct {
	pkg, name string
}

// suite is a package whose tests run.
type suite struct {
	running map[string]*test
	printed strings.Builder // by no test
	last    string          // output of the last test that passed; go test puts the stacks after SIGQUIT there
}

type test struct {
	begun   time.Time
	waits   bool // for its turn
	printed strings.Builder
}

func newReport(out io.Writer) *report {
	return &report{
		out: out, begun: time.Now(), said: time.Now(),
		suites: make(map[string]*suite), builds: make(map[string]string),
		passedCases: make(map[string]bool), skipped: make(map[string][]testID),
	}
}

func (r *report) say(format string, args ...any) {
	fmt.Fprintf(r.out, format, args...)
	r.said = time.Now()
}

func (r *report) add(e event) {
	switch e.Action {
	case "start":
		r.suites[e.Package] = &suite{running: make(map[string]*test)}
		return
	case "build-output":
		r.builds[e.ImportPath] += e.Output
		return
	case "build-fail":
		r.show(e.ImportPath, r.builds[e.ImportPath])
		return
	}
	s := r.suites[e.Package]
	switch {
	case s == nil: // it could not be built, or there is nothing to run
		if e.Action == "fail" {
			r.failPackage(e.Package)
		}
	case e.Test == "":
		r.whole(s, e)
	default:
		r.single(s, e)
	}
}

// whole handles an event that concerns a package and none of its tests.
func (r *report) whole(s *suite, e event) {
	switch e.Action {
	case "output":
		switch {
		case strings.HasPrefix(e.Output, "ok  \t"), strings.HasPrefix(e.Output, "FAIL\t"):
			r.say("%s", e.Output)
		case e.Output != "FAIL\n" && e.Output != "PASS\n":
			s.printed.WriteString(e.Output)
		}
	case "fail":
		if len(s.running) > 0 {
			r.cutShort(e.Package, s)
		}
		r.show(e.Package, s.printed.String())
		r.failPackage(e.Package)
		fallthrough
	case "pass", "skip":
		delete(r.suites, e.Package)
	}
}

// cutShort handles a package that has crashed or timed out while tests were running. None of them need be
// the cause, which may be a goroutine of an earlier test. So the failure is that of the whole package.
func (r *report) cutShort(pkg string, s *suite) {
	for _, name := range slices.Sorted(maps.Keys(s.running)) {
		r.skip(testID{pkg, name}, notChecked+": its package has ended early")
		if t := s.running[name]; !t.waits {
			r.show(pkg+" "+name+", which did not end", cmp.Or(t.printed.String(), "no output\n"))
		}
	}
	r.show(pkg+", during or after the last test that passed", s.last)
	r.say("%s has ended early. Its tests that had not begun are not counted.\n", pkg)
	r.failed = append(r.failed, testID{pkg: pkg})
}

func (r *report) skip(id testID, why string) {
	r.skipped[why] = append(r.skipped[why], id)
}

// failPackage counts a package as a failure, unless one of its tests accounts for that.
func (r *report) failPackage(pkg string) {
	if !slices.ContainsFunc(r.failed, func(id testID) bool { return id.pkg == pkg }) {
		r.failed = append(r.failed, testID{pkg: pkg})
	}
}

// show prints the output of a failure, if there is any.
func (r *report) show(what, printed string) {
	if printed != "" {
		r.say("\n==== %s\n%s\n", what, printed)
	}
}

func (r *report) single(s *suite, e event) {
	t := s.running[e.Test]
	if t == nil {
		t = &test{begun: time.Now()}
		s.running[e.Test] = t
	}
	switch e.Action {
	case "output":
		if !framing.MatchString(e.Output) {
			t.printed.WriteString(e.Output)
		}
		return
	case "pause", "cont":
		t.waits = e.Action == "pause"
		return
	case "pass":
		// Package testing reports a test that skips in a synctest bubble as passed.
		id := testID{e.Package, e.Test}
		if why := reason(t.printed.String()); strings.HasPrefix(why, notChecked) {
			r.skip(id, why)
		} else {
			r.passed++
			r.passedCases[id.caseID()] = true
		}
		if s.last = t.printed.String(); strings.Contains(s.last, "WARNING: DATA RACE") { // of whatever test ran then
			r.show(e.Package+", a race while "+e.Test+" passed", s.last)
		}
	case "skip":
		r.skip(testID{e.Package, e.Test}, reason(t.printed.String()))
	case "fail":
		r.failed = append(r.failed, testID{e.Package, e.Test})
		r.show(e.Package+" "+e.Test, t.printed.String())
	default: // the test goes on
		return
	}
	delete(s.running, e.Test)
}

// notChecked begins the reason for a skip that leaves something unchecked.
const notChecked = "not checked"

// framing matches the lines with which go test says that a test begins, pauses or goes on.
var framing = regexp.MustCompile(`^=== (RUN|PAUSE|CONT|NAME) `)

// place matches the source position at the start of a test's log line.
var place = regexp.MustCompile(`^ +\S+\.go:\d+: `)

// reason returns why a test was skipped: its last log line, without the position.
func reason(printed string) string {
	why := "no reason given"
	for line := range strings.Lines(printed) {
		if at := place.FindString(line); at != "" {
			why = strings.TrimSpace(line[len(at):])
		}
	}
	return why
}

// progress says what runs now, the longest first.
func (r *report) progress() {
	var now []string
	for _, name := range slices.Sorted(maps.Keys(r.suites)) {
		s := r.suites[name]
		text := name[strings.LastIndex(name, "/")+1:]
		if longest := s.longest(); longest != "" {
			text += fmt.Sprintf(" (%s for %v)", longest, time.Since(s.running[longest].begun).Round(time.Second))
		}
		now = append(now, text)
	}
	doing := cmp.Or(strings.Join(now, ", "), "building")
	r.say("%8v  %d passed, %d failed; now %s\n", time.Since(r.begun).Round(time.Second), r.passed, len(r.failed), doing)
}

// longest returns the test that has run longest, among those without a running subtest.
func (s *suite) longest() (name string) {
	for _, other := range slices.Sorted(maps.Keys(s.running)) {
		t := s.running[other]
		if t.waits {
			continue
		}
		if name == "" || strings.HasPrefix(other, name+"/") || t.begun.Before(s.running[name].begun) {
			name = other
		}
	}
	return name
}
