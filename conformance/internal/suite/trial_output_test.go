package suite

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// slowHeadingTB lets other goroutines run before it prints a heading.
type slowHeadingTB struct {
	testing.TB
	lines chan string
}

func (s slowHeadingTB) Errorf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	if line == "heading" {
		for range 100 {
			runtime.Gosched()
		}
	}
	s.lines <- line
}

func TestHeadingIsPrintedBeforeConcurrentFailures(t *testing.T) {
	const goroutines = 4
	lines := make(chan string, 2*goroutines)
	out := newOutput(slowHeadingTB{t, lines})
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() { out.fail("heading", "", "failure") })
	}
	wg.Wait()
	if first := <-lines; first != "heading" || len(lines) != goroutines {
		t.Errorf("got %q and %d more lines, want the heading and %d failures", first, len(lines), goroutines)
	}
}

// textRecorder collects what a trial prints.
type textRecorder struct {
	testing.TB
	strings.Builder
}

func (r *textRecorder) Logf(format string, args ...any)   { fmt.Fprintf(r, format, args...) }
func (r *textRecorder) Errorf(format string, args ...any) { fmt.Fprintf(r, format, args...) }

func TestOutputOfACaseIsBounded(t *testing.T) {
	printed := &textRecorder{TB: t}
	r := &referee{TB: printed, check: backendChecks()[0], h: Harness{}.withDefaults(), out: newOutput(printed)}
	r.stall = func() time.Duration { return 0 }
	text := strings.Repeat("x", 20_000)
	for range 1000 {
		r.Logf("logged: %s", text)
		r.Errorf("failed: %s", text)
	}
	if out := printed.String(); len(out) > 100_000 || !strings.Contains(out, "logged: x") || !strings.Contains(out, "failed: x") {
		t.Errorf("got %d bytes, want both kinds of messages within 100,000", len(out))
	}
}
