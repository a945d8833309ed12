package endtoend

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// nightlyMaxTTL is shorter than the time between the hosts' starts. So the lock lasts until the
// next host starts only if it was parked, that is, kept without renewals.
const nightlyMaxTTL = 4 * time.Second

var hostInterval = flag.Duration("apart", nightlyMaxTTL+time.Second, "the time between the hosts of TestNightlyJobRunsOnce")

// Three processes each start, call TryDo with a MinHold of an hour, and exit. Only the first may
// run the job, even if a node of the quorum restarts without its data in between.
func TestNightlyJobRunsOnce(t *testing.T) {
	if urls := os.Getenv("NIGHTLY_HOST"); urls != "" {
		runNightlyHost(t, strings.Fields(urls))
	}
	t.Parallel()
	for name, nodes := range map[string]int{"one server": 1, "quorum": 3} {
		t.Run(name, func(t *testing.T) {
			redistest.NeedsControl(t, redistest.Redis8)
			t.Parallel()
			servers := redistest.StartStore(t, redistest.Redis8, nodes)
			var urls []string
			for _, s := range servers {
				urls = append(urls, "redis://"+s.Addr)
			}
			for host, want := range []string{"ran", "skipped", "skipped"} {
				if host > 0 && nodes > 1 {
					servers[0].Kill()
					servers[0].Restart()
				}
				if host > 0 {
					time.Sleep(*hostInterval)
				}
				cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestNightlyJobRunsOnce$")
				cmd.Env = append(os.Environ(), "NIGHTLY_HOST="+strings.Join(urls, " "))
				if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "the job "+want) {
					t.Fatalf("host %d: %v\n%s\nwant: the job %s", host+1, err, out, want)
				}
			}
		})
	}
}

// runNightlyHost is one process of TestNightlyJobRunsOnce. It exits without closing anything.
func runNightlyHost(t *testing.T, urls []string) {
	o := redis.Options{MaxTTL: nightlyMaxTTL}
	// Use a long timeout. A host tries to lock only once, so a single timeout would fail the test.
	o.Quorum.NodeTimeout = serverTimeout
	b, err := redis.Open(t.Context(), &o, urls...)
	if err != nil {
		t.Fatal(err)
	}
	s, err := mutex.NewSession(b, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = s.Mutex("nightly").With(mutex.LockOptions{MinHold: time.Hour}).TryDo(t.Context(), func(context.Context) error { return nil })
	switch {
	case err == nil:
		fmt.Println("the job ran")
	case errors.Is(err, mutex.ErrHeld):
		fmt.Println("the job skipped")
	default:
		fmt.Println(err)
	}
	os.Exit(0)
}
