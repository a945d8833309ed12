package selftest_test

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

const hangEnv = "DISTMUTEX_CONFORMANCE_HANG"

// hangingHarness returns a harness whose Release calls hang.
func hangingHarness(hang func()) suite.Harness {
	return faultyHarness(func(f *faultyBackend) {
		f.release = func(context.Context, backend.Lease) error {
			hang()
			return nil
		}
	})
}

func TestHangingCaseFailsWithAReport(t *testing.T) {
	effort.Full(t, "the suite on backends that hang")
	block := func() { select {} }
	spin := func() {
		for {
			runtime.Gosched()
		}
	}
	var taken sync.Mutex
	taken.Lock()
	const blamesBackend = "BROKEN        8 prompt cancel"
	hangs := map[string]struct {
		h    suite.Harness
		says string
	}{
		"blocks":              {hangingHarness(block), blamesBackend},
		"blocks in real time": {editedHarness(hangingHarness(block), func(h *suite.Harness) { h.Around = nil }), blamesBackend},
		"waits for a mutex":   {hangingHarness(taken.Lock), blamesBackend},
		"spins":               {hangingHarness(spin), blamesBackend},
		"harness blocks": {
			suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend { select {} }},
			"wrong harness or backend: case release/frees does not end",
		},
	}
	if name := os.Getenv(hangEnv); name != "" {
		suite.Run(t, suite.WithHangLimit(hangs[name].h, 2*time.Second))
		return
	}
	run := "-test.run=^" + t.Name() + "$/^(release|tokens)$/^(frees|over-release)$"
	for name, hang := range hangs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.Command(os.Args[0], run, "-test.timeout=5m")
			cmd.Env = append(os.Environ(), hangEnv+"="+name)
			out, err := cmd.CombinedOutput()
			for _, text := range []string{hang.says, "watchdog_test.go:", "conformance of "} {
				if err == nil || !strings.Contains(string(out), text) {
					t.Fatalf("got the error %v, want a failure that says %q\n%s", err, text, out)
				}
			}
			if n := strings.Count(string(out), "the case does not end"); n != 1 {
				t.Errorf("%d cases hung, want the run to stop at the first\n%s", n, out)
			}
		})
	}
}

// The calls of a load are not recorded in a history, but the watchdog must count them as progress.
func TestSlowLoadIsNotAbandoned(t *testing.T) {
	const limit = 2 * time.Second
	if os.Getenv(hangEnv) != "" {
		const pause = limit / 20
		realTime := time.Tick(pause) // ticks in real time, as it is made outside synctest bubbles
		var calls atomic.Int64
		slow := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if time.Duration(calls.Add(1))*pause < 2*limit {
				<-realTime
			}
			return c.Next(ctx)
		}})
		h := suite.Harness{Around: synctest.Test, Progress: true, New: func(tb testing.TB) backend.Backend {
			if strings.Contains(tb.Name(), "progress/") {
				return slow(memory.New(nil))
			}
			return memory.New(nil)
		}}
		suite.Run(t, suite.WithHangLimit(h, limit))
		return
	}
	effort.Full(t, "a load that takes real time")
	t.Parallel()
	name := t.Name() + "/progress/no-deadlines"
	cmd := exec.Command(os.Args[0], "-test.v", "-test.run="+name, "-test.timeout=5m")
	cmd.Env = append(os.Environ(), hangEnv+"=slow")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+name) {
		t.Errorf("got the error %v, want the load to pass\n%s", err, out)
	}
}
