package endtoend

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

var crowdSize = flag.Int("crowd", 8, "how many processes TestCrowd starts; 1000 overload two cores")

const (
	crowdTimeLimit     = 3 * time.Minute
	unconfirmedMessage = "the release was not confirmed"
)

// Many processes connect to a quorum and lock at the same moment. If that overloads the machine,
// their retries and polls must not keep it overloaded.
func TestCrowd(t *testing.T) {
	if key := os.Getenv("CROWD_KEY"); key != "" {
		lockOnce(t, key, strings.Fields(os.Getenv("CROWD_URLS")))
		return
	}
	effort.Long(t, "storms")
	t.Run("a key each", func(t *testing.T) { runLockingProcesses(t, strconv.Itoa) })
	t.Run("one key", func(t *testing.T) { runLockingProcesses(t, func(int) string { return "k" }) })
}

func runLockingProcesses(t *testing.T, key func(int) string) {
	urls := newServers(t)
	wait, begin, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer wait.Close()
	ctx, cancel := context.WithTimeout(t.Context(), crowdTimeLimit)
	defer cancel()
	var all []*exec.Cmd
	for i := range *crowdSize {
		cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestCrowd$", fmt.Sprint("-crowd=", *crowdSize))
		cmd.Env = append(os.Environ(), "CROWD_KEY="+key(i), "CROWD_URLS="+strings.Join(urls, " "))
		cmd.Stdin, cmd.Stdout = wait, new(strings.Builder)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		all = append(all, cmd)
	}
	begin.Close()
	unknown := 0
	for _, cmd := range all {
		if err := cmd.Wait(); err != nil {
			t.Errorf("%v: %s", err, cmd.Stdout)
		}
		unknown += strings.Count(fmt.Sprint(cmd.Stdout), unconfirmedMessage)
	}
	t.Logf("%s in %d of %d processes", unconfirmedMessage, unknown, *crowdSize)
	if unknown > maxUnconfirmedUnlocks() {
		t.Error("that is more than 2 %")
	}
}

// maxUnconfirmedUnlocks returns how many Unlock calls may end with an unknown outcome: 2% of the
// processes.
func maxUnconfirmedUnlocks() int { return *crowdSize / 50 }

// newServers starts five servers and declares them new, so that a quorum does not quarantine them.
func newServers(t *testing.T) (urls []string) {
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	for _, s := range redistest.Start(t, f, 5) {
		urls = append(urls, "redis://"+s.Addr)
	}
	q, err := redis.OpenQuorum(t.Context(), nil, urls...)
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, q)
	if err := q.DeclareNew(t.Context()); err != nil {
		t.Fatal(err)
	}
	return urls
}

// lockOnce is the body of each of TestCrowd's subprocesses. It waits until stdin is closed, then
// locks and unlocks key once.
func lockOnce(t *testing.T, key string, urls []string) {
	_, _ = io.Copy(io.Discard, os.Stdin)
	var o redis.Options
	// Use a long timeout if there are too few processes to overload the servers. In that case a
	// late answer only means that the machine has stalled, which should not fail the test.
	if maxUnconfirmedUnlocks() == 0 {
		o.Quorum.NodeTimeout = serverTimeout
	}
	b, err := redis.Open(t.Context(), &o, urls...)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(t.Context())
	s, err := mutex.NewSession(b, &mutex.Options{Patience: crowdTimeLimit})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	h, err := s.Mutex(key).Hold(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	// During an overload, Unlock may give up before it knows whether the lock was released.
	if err := h.Unlock(t.Context()); backend.IsDefinite(err) {
		t.Error(err)
	} else if err != nil {
		fmt.Println(unconfirmedMessage)
	}
}
