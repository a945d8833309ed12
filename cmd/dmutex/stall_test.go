//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"
)

// stallThreshold is the shortest stall of the machine that can make a test with a two-second TTL
// fail.
const stallThreshold = 400 * time.Millisecond

var notCheckedLine = regexp.MustCompile(`(?m)not checked.*$`)

// progressLines matches the progress lines of go test -v, which say nothing about a failure and
// would bury the lines that do.
var progressLines = regexp.MustCompile(`(?m)^(=== | *--- PASS: ).*\n`)

// ranInSubprocess runs the calling test in a subprocess, in parallel with other tests, and repeats
// it if it fails while the machine stalls. It returns true in the parent, where the caller must
// return, and false in the subprocess, where the caller goes on.
//
// It is for tests that depend on timing: their leases expire in real time, or their command waits
// only a second for a server. A stall can fail such a test although dmutex is correct.
func ranInSubprocess(t *testing.T) bool {
	const variable = "DMUTEX_TEST_APART"
	if os.Getenv(variable) != "" {
		return false
	}
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out outputFile
	for range 4 {
		test := exec.Command(self, "-test.run=^"+t.Name()+"$", "-test.v", "-test.parallel=8", "-test.timeout=10m", fmt.Sprint("-test.short=", testing.Short()))
		file := out.create(t)
		test.Env, test.Stdout, test.Stderr = append(os.Environ(), variable+"=1", "GORACE=atexit_sleep_ms=0"), file, file
		longest := longestPause(func() { err = test.Run() })
		file.Close()
		switch {
		case test.ProcessState != nil && test.ProcessState.Success():
			if skipped := notCheckedLine.FindString(out.String()); skipped != "" {
				t.Skipf("%s", skipped)
			}
			return true
		case longest < stallThreshold:
			t.Fatalf("%v\n%s", err, progressLines.ReplaceAllString(out.String(), ""))
		}
		t.Logf("repeated after a stall of %v", longest)
	}
	t.Skipf("not checked: the machine stalled during each try. The last one ended so:\n%s", &out)
	return true
}

// longestPause calls f, and returns the longest time for which this process did not run meanwhile.
func longestPause(f func()) (longest time.Duration) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	for last := time.Now(); ; last = time.Now() {
		select {
		case <-done:
			return max(longest, time.Since(last))
		case <-time.After(20 * time.Millisecond):
			longest = max(longest, time.Since(last))
		}
	}
}
