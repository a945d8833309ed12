//go:build unix

package adapters_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

const hostCount = 3

// host is a process that shares nothing with the others but a lock server and a folder.
type host struct {
	t      *testing.T
	number string
	dir    string
	locks  *mutex.Session
}

// onThreeHosts simulates three hosts: it reruns the calling test in three subprocesses, each of
// which calls f.
func onThreeHosts(t *testing.T, f func(h host)) {
	if server := os.Getenv("HOST_SERVER"); server != "" {
		b, err := redis.Open(t.Context(), nil, "redis://"+server)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close(t.Context())
		h := host{t, os.Getenv("HOST_NUMBER"), os.Getenv("HOST_FOLDER"), newSession(t, b, nil)}
		defer h.locks.Close(t.Context())
		h.awaitBarrier("begun")
		f(h)
		h.awaitBarrier("ended")
		return
	}
	t.Parallel()
	server, dir := redistest.StartNew(t, redistest.Flavours()[0]), t.TempDir()
	var all sync.WaitGroup
	for i := range hostCount {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.timeout=2m", "-test.run=^"+t.Name()+"$")
		cmd.Env = []string{"HOST_SERVER=" + server.Addr, "HOST_FOLDER=" + dir, "HOST_NUMBER=" + strconv.Itoa(i)}
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		all.Go(func() {
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("host %d: %v\n%s", i, err, out)
			}
		})
	}
	all.Wait()
	host{t: t, dir: dir}.wantListLength("ended", hostCount)
}

// appendToList appends a word to a list that all hosts see.
func (h host) appendToList(list string, word any) {
	f, err := os.OpenFile(filepath.Join(h.dir, list), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = fmt.Fprintln(f, word)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		h.t.Error(err)
	}
}

func (h host) readList(list string) []string {
	text, err := os.ReadFile(filepath.Join(h.dir, list))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		h.t.Error(err)
	}
	return strings.Fields(string(text))
}

func (h host) wantListLength(list string, n int) {
	h.t.Helper()
	if got := h.readList(list); len(got) != n {
		h.t.Errorf("%s: got %v, want %d of them", list, got, n)
	}
}

// awaitBarrier returns when all hosts have come to this point.
func (h host) awaitBarrier(point string) {
	h.appendToList(point, h.number)
	for len(h.readList(point)) < hostCount {
		time.Sleep(5 * time.Millisecond)
	}
}
