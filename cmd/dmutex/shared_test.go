//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/filelock"
)

func TestReadersShareALock(t *testing.T) {
	t.Parallel()
	flags := []string{"--backend", "file://" + t.TempDir()}
	var readers []*process
	for range 2 {
		file := filepath.Join(t.TempDir(), "token")
		readers = append(readers, startWithEnv(t, []string{"PATH=/usr/bin:/bin", "DMUTEX_TOKEN=7"},
			runArgs(flags, "-s", "a", "--", "sh", "-c", "echo ${DMUTEX_TOKEN-none} >"+file+"; exec sleep 600")...))
		if token := awaitFile(t, file); token != "none" {
			t.Errorf("a reader has the token %s", token)
		}
	}
	wantLines(t, outputOf(t, append(flags, "status", "a")...), "a  held, by 2 readers")
	wantLines(t, outputOf(t, append(flags, "list")...), "a +shared:2 ")
	wantLines(t, outputOf(t, append(flags, "list", "--json")...), `.*"readers":2`)
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(75, "")

	writer := startDmutex(t, runArgs(flags, "a", "--", "sh", "-c", "exit 3")...)
	await(t, "refusal of a new reader", func() bool {
		return startDmutex(t, runArgs(flags, "-s", "-n", "a", "--", "true")...).awaitExitCode() == 75
	})
	readers[0].signal(syscall.SIGKILL)
	await(t, "end of a reader", func() bool { return strings.Contains(outputOf(t, append(flags, "status", "a")...), "by 1 reader") })
	readers[1].signal(syscall.SIGTERM)
	writer.wantExit(3, "")

	startDmutex(t, runArgs(flags, "-s", "--min-hold", "1m", "a", "--", "true")...).wantExit(64, "choose one")
	startDmutex(t, runArgs(flags, "-s", "--slots", "2", "a", "--", "true")...).wantExit(64, "choose one")
}

// New readers sometimes pause, to leave a gap for writers that they can't see. That gap must not
// make a reader with -n or -w fail. A stall of the machine can end the gap early and disturb the
// test, since the test's own reader extends the gap by only a second at a time.
func TestReadersWithAWaitLimitSucceedDuringAGapForWriters(t *testing.T) {
	if ranInSubprocess(t) {
		return
	}
	dir := t.TempDir()
	b := filelock.In(dir)
	defer b.Close(t.Context())
	if _, err := b.Acquire(t.Context(), backend.Lease{Key: "a", Owner: "me", TTL: time.Hour, Reader: true}); err != nil {
		t.Fatal(err)
	}
	// Pretend that readers have held the lock without a break for 16 hours. If readers can't watch
	// the lock file for writers, new readers then have to stay out for another hour, to leave a gap
	// for writers.
	files, _ := filepath.Glob(filepath.Join(dir, "*.reader0"))
	if len(files) != 1 {
		t.Fatalf("got the files %q, want one for the reader", files)
	}
	note := fmt.Appendf(nil, "%20d %20d\n{\"run\":%q}\n", 1, 0, time.Now().Add(-16*time.Hour).Format(time.RFC3339))
	if err := os.WriteFile(files[0], note, 0o600); err != nil {
		t.Fatal(err)
	}
	flags := []string{"--backend", "file://" + dir, "-s"}
	// Open the lock file repeatedly, as a waiting dmutex of a version without shared locks does.
	// The second reader notices these attempts.
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(20 * time.Millisecond) {
			if f, err := os.OpenFile(strings.TrimSuffix(files[0], ".v1.reader0"), os.O_RDWR, 0); err == nil {
				f.Close()
			}
		}
	}()
	// Ignore the result: on a system where readers can't watch the lock file, this Acquire is
	// refused.
	_, _ = b.Acquire(t.Context(), backend.Lease{Key: "a", Owner: "second", TTL: time.Hour, Reader: true})
	await(t, "gap", func() bool {
		gaps, _ := filepath.Glob(filepath.Join(dir, "*.gap"))
		return len(gaps) > 0
	})
	patient := startDmutex(t, runArgs(flags, "a", "--", "echo", "ran")...)
	startDmutex(t, runArgs(flags, "-n", "a", "--", "true")...).wantExit(0, "")
	startDmutex(t, runArgs(flags, "-n", "a", "--", dmutexPath, "run", "--backend", "file://"+dir, "-s", "a", "--", "true")...).wantExit(0, "")
	if !testing.Short() {
		startDmutex(t, runArgs(flags, "-w", "16", "a", "--", "true")...).wantExit(0, "")
	}
	if patient.stdout.String() != "" {
		t.Error("a reader that can wait has left no gap")
	}
	b.Close(t.Context())
	patient.wantExit(0, "")
}

func TestNestedReadersNeverWaitForThemselves(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	env := []string{"PATH=/usr/bin:/bin", "DMUTEX_BACKEND=file://" + t.TempDir()}
	startWithEnv(t, env, "run", "-s", "a", "--", dmutexPath, "run", "-s", "a", "--", "true").wantExit(0, "")
	startWithEnv(t, env, "run", "-s", "a", "--", dmutexPath, "run", "a", "--", "true").wantExit(75, "would wait for itself")
	startWithEnv(t, env, "run", "a", "--", dmutexPath, "run", "-s", "a", "--", "true").wantExit(75, "would wait for itself")

	// A writer starts to wait after the outer reader has got the lock, and before a nested reader
	// asks for it.
	begun := filepath.Join(t.TempDir(), "begun")
	outer := startWithEnv(t, env, "run", "-s", "a", "--", "sh", "-c", "echo >"+begun+"; while "+dmutexPath+" run -s a -- true; do :; done")
	awaitFile(t, begun)
	startWithEnv(t, env, "run", "a", "--", "true").wantExit(0, "")
	outer.wantExit(0, "would wait for itself")
}
