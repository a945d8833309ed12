package etcd_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
)

// buildReleased compiles testdata/contender with the last released commit.
func buildReleased(t *testing.T) string {
	script := exec.CommandContext(t.Context(), "../../scripts/released.sh")
	script.Stderr = t.Output()
	out, err := script.Output()
	must(t, err)
	source, err := filepath.Abs("testdata/contender/main.go")
	must(t, err)
	tree, program := strings.TrimSpace(string(out)), filepath.Join(t.TempDir(), "contender")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", program, source)
	build.Dir, build.Env, build.Stderr = tree, append(os.Environ(), "GOWORK="+filepath.Join(tree, "go.work")), t.Output()
	must(t, build.Run())
	return program
}

// Released clients and today's share a queue that is longer than its front. Today's keep starting
// anew, so the offset rises under holders and waiters of both kinds.
func testReleasedClients(t *testing.T, s scene) {
	var inside, last, releasedTurns, todaysTurns atomic.Int64
	work := func(token int64, turns *atomic.Int64) {
		if holders, before := inside.Add(1), last.Swap(token); holders != 1 || token <= before {
			t.Errorf("got token %d after %d with %d holders, want a larger one and one holder", token, before, holders)
		}
		time.Sleep(time.Millisecond)
		turns.Add(1)
		inside.Add(-1)
	}
	program := buildReleased(t)
	ctx, cancel := context.WithCancel(t.Context())
	released := exec.CommandContext(ctx, program, s.client.Endpoints()[0], s.prefix)
	released.Stderr = t.Output()
	goOn, err1 := released.StdinPipe()
	tokens, err2 := released.StdoutPipe()
	must(t, errors.Join(err1, err2, released.Start()))
	var wg sync.WaitGroup
	defer released.Wait()
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		for lines := bufio.NewScanner(tokens); lines.Scan(); {
			token, _ := strconv.ParseInt(lines.Text(), 10, 64)
			work(token, &releasedTurns)
			fmt.Fprintln(goOn)
		}
	})
	bothGetTurns := func(released, todays int64) {
		t.Helper()
		released += releasedTurns.Load()
		eventually(t, "both sides get turns", func() error {
			if r, n := releasedTurns.Load(), todaysTurns.Load(); r < released || n < todays {
				return fmt.Errorf("%d turns of released clients, and %d of today's", r, n)
			}
			return nil
		})
	}
	bothGetTurns(5, 0) // with tokens that are revisions

	runProcess := func() error {
		b, err := etcd.New(s.client, &etcd.Options{Prefix: s.prefix, Timeout: time.Minute})
		if err != nil {
			return err
		}
		defer b.Close(t.Context())
		locks, err := mutex.NewSession(b, &mutex.Options{TTL: long})
		if err != nil {
			return err
		}
		defer locks.Close(t.Context())
		for range 3 { // in the same slot
			h, err := locks.Mutex("key").Hold(ctx)
			if err != nil {
				return err
			}
			work(int64(h.Token()), &todaysTurns)
			if err := h.Unlock(t.Context()); err != nil {
				return err
			}
		}
		return nil
	}
	for range 6 {
		wg.Go(func() {
			for ctx.Err() == nil {
				if err := runProcess(); err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	bothGetTurns(0, 6)
	bothGetTurns(60, 60)
}
