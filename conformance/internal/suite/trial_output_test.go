package suite

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
)

// slowHeading lets other goroutines run before it prints a heading.
type slowHeading struct {
	testing.TB
	lines chan string
}

func (s slowHeading) Errorf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	if line == "heading" {
		for range 100 {
			runtime.Gosched()
		}
	}
	s.lines <- line
}

func TestNoFailureOvertakesTheHeading(t *testing.T) {
	const goroutines = 4
	lines := make(chan string, 2*goroutines)
	out := newOutput(slowHeading{t, lines})
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() { out.fail("heading", "", "failure") })
	}
	wg.Wait()
	if first := <-lines; first != "heading" || len(lines) != goroutines {
		t.Errorf("got %q and %d more lines, want the heading and %d failures", first, len(lines), goroutines)
	}
}
