package main

import (
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

func TestRepeatCommandSelectsFailedSubtestWithSameFlags(t *testing.T) {
	t.Setenv("DISTMUTEX_LONG", "1")
	var out strings.Builder
	r := newReport(&out)
	r.failed = []testID{{"a", "TestA/it's_(1)"}, {"a", "TestA"}, {"b", "TestA"}}
	r.summarize(repeatCommand([]string{"-race", "-p=3", "./..."}), false)
	want := `To repeat what failed:
  DISTMUTEX_LONG=1 go test -count=1 -race -run '^TestA$/^it'\''s_\(1\)$' a
  DISTMUTEX_LONG=1 go test -count=1 -race -run '^TestA$' b
0 passed, 3 failed, 0 skipped
`
	if got := out.String(); !strings.HasSuffix(got, want) {
		t.Errorf("got:\n%s\nwant at its end:\n%s", got, want)
	}
}

// The generated -run pattern must select exactly the tests that effort.Full skipped. To verify
// that, the test runs its own binary with the pattern.
func TestRunPatternSelectsTestsThatNeedMakeFull(t *testing.T) {
	if os.Getenv("TESTRUN_CHILD") != "" {
		for _, name := range []string{"a", "ab", "b|c (d", "c", "e/f", "e/g"} {
			t.Run(name, func(*testing.T) {})
		}
		return
	}
	want := []string{"a", "b|c_(d", "e/f"}
	r := newReport(io.Discard)
	for _, name := range want {
		addSkippedTest(r, "pkg", t.Name()+"/"+name, effort.LeftToFull+": "+name)
	}
	addSkippedTest(r, "pkg", t.Name()+"/c", effort.LeftToLong)

	pattern := strings.TrimPrefix(strings.TrimSpace(r.runPatternsForMakeFull()), "pkg ")
	t.Setenv("TESTRUN_CHILD", "1")
	out, err := exec.Command(os.Args[0], "-test.v", "-test.run="+pattern).Output()
	var got []string
	for _, match := range regexp.MustCompile(`--- PASS: \w+/(\S+)`).FindAllStringSubmatch(string(out), -1) {
		got = append(got, match[1])
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%s: got %q, %v; want %q", pattern, got, err, want)
	}
}
