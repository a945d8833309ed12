package selftest_test

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// recorder is a testing.TB that records failures instead of reporting them.
type recorder struct {
	testing.TB
	mu              sync.Mutex
	log             []string
	firstFailure    string
	blindSpot       string
	failed, skipped bool
}

// recordCase runs one case in a bubble of its own.
func recordCase(t *testing.T, h suite.Harness, id string) *recorder {
	r := new(recorder)
	synctest.Test(t, func(t *testing.T) {
		r.TB = t
		r.check(h, id)
		time.Sleep(5 * backend.MaxTTL) // let anything that the fault left behind expire
	})
	return r
}

// check runs one case in a new goroutine, because Skip exits the calling goroutine.
func (r *recorder) check(h suite.Harness, id string) {
	var wg sync.WaitGroup
	wg.Go(func() { r.blindSpot = suite.Check(r, h, id) })
	wg.Wait()
}

func (r *recorder) note(failed bool, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.log = append(r.log, text)
	if failed && !r.failed {
		r.failed = true
		r.firstFailure = text
	}
}

func (r *recorder) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.log, "\n")
}

func (r *recorder) Failed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed
}

func (r *recorder) Skipped() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.skipped
}

func (r *recorder) Helper()                           {}
func (r *recorder) Logf(format string, args ...any)   { r.note(false, fmt.Sprintf(format, args...)) }
func (r *recorder) Errorf(format string, args ...any) { r.note(true, fmt.Sprintf(format, args...)) }

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

func (r *recorder) Skip(args ...any) {
	r.note(false, fmt.Sprint(args...))
	r.skipped = true
	runtime.Goexit()
}
