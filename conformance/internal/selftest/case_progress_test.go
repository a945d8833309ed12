package selftest_test

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// measureIdleFraction loads the named harness, and returns the share of time the lock was idle.
func measureIdleFraction(t *testing.T, name string) float64 {
	t.Helper()
	dir := t.TempDir()
	out, passed := runCasesInChild(t, "/^progress$/^no-deadlines$", name, "DISTMUTEX_CONFORMANCE_DIR="+dir)
	var report struct{ Progress []struct{ Idle float64 } }
	data, err := os.ReadFile(filepath.Join(dir, "TestGuest.json"))
	if err == nil {
		err = json.Unmarshal(data, &report)
	}
	if !passed || err != nil || len(report.Progress) != 1 || !strings.Contains(out, "worst share") {
		t.Fatalf("got the figures %v and the error %v, want those of one load\n%s", report.Progress, err, out)
	}
	return report.Progress[0].Idle
}

func TestProgressShowsAnIdleLock(t *testing.T) {
	effort.Full(t, "the suite's figures of progress")
	if idle := measureIdleFraction(t, "busy"); idle > 0.2 {
		t.Errorf("a lock that wakes its waiters is idle for %.2f of the time", idle)
	}
	if idle := measureIdleFraction(t, "idle"); idle < 0.5 {
		t.Errorf("a lock whose hand-overs take a second is idle for only %.2f of the time", idle)
	}
}

// newSlowGrantBackend returns a backend that delays each successful Acquire's reply by a second.
func newSlowGrantBackend(testing.TB) backend.Backend {
	return withAroundHook(memory.New(nil), func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		if c.Op == backend.OpAcquire && err == nil {
			time.Sleep(time.Second)
		}
		return reply, err
	})
}

func TestProgressFailsForTwoHolders(t *testing.T) {
	out, passed := runCasesInChild(t, "/^progress$/^standbys$", "stranger")
	if want := "broken rule progress/standbys"; passed || !strings.Contains(out, want) {
		t.Errorf("passed: %v; it should say %q\n%s", passed, want, out)
	}
}

func TestMemoryWithProgress(t *testing.T) {
	effort.Full(t, "the suite's figures of progress")
	suite.Run(t, suite.Harness{New: newMemory, Around: synctest.Test, Progress: true})
}
