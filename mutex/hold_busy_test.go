package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// No test of this file is parallel, since they change how busy the whole process is.

// sessionWithRenewHook returns a session whose backend calls before ahead of each renewal, and fails
// the renewal if before does.
func sessionWithRenewHook(t *testing.T, ttl time.Duration, before func(context.Context) error) *mutex.Session {
	t.Helper()
	hook := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op == backend.OpRenew {
			if err := before(ctx); err != nil {
				return backend.Reply{}, err
			}
		}
		return c.Next(ctx)
	}})
	s, err := mutex.NewSession(hook(memory.New(nil)), &mutex.Options{TTL: ttl})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s
}

func TestRenewalReadsAReplyThatWaitsForAProcessorAtItsTimeOut(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		s := sessionWithRenewHook(t, time.Minute, func(ctx context.Context) error {
			deadline, _ := ctx.Deadline()
			time.Sleep(time.Until(deadline))
			runtime.Gosched()
			return ctx.Err()
		})
		err := s.Mutex("k").Do(t.Context(), func(context.Context) error {
			time.Sleep(time.Minute)
			return nil
		})
		if err != nil {
			t.Errorf("got %v, want that the first renewal counts", err)
		}
	})
}

func TestExpiryInABusyProcessGivesTheNumberOfWaitingGoroutines(t *testing.T) {
	effort.Full(t, "a job that keeps all processors busy")
	s := sessionWithRenewHook(t, 6*time.Second, func(context.Context) error { return errLinkDown })
	workers := 20 * runtime.GOMAXPROCS(0)
	err := s.Mutex("k").Do(t.Context(), func(ctx context.Context) error {
		var all sync.WaitGroup
		for range workers {
			all.Go(func() {
				for ctx.Err() == nil {
				}
			})
		}
		all.Wait()
		return nil
	})

	lost, ok := errors.AsType[*mutex.LostError](err)
	if !ok || lost.Reason != mutex.Expired {
		t.Fatalf("got %v, want an expiry", err)
	}
	found := regexp.MustCompile(`^lost "k": expired: (\d+) goroutines of this process were waiting for a processor`).FindStringSubmatch(lost.Error())
	if found == nil {
		t.Fatalf("got %q, want the number of waiting goroutines", lost)
	}
	if got, _ := strconv.Atoi(found[1]); got < workers/2 || got > 2*workers {
		t.Errorf("got %d goroutines, want about %d", got, workers)
	}
}

// The timers and holders of locks that expire together are waiting for a processor too. The locks
// are taken in waves, so that some expire just while others check whether the process is busy.
func TestExpiryOfManyLocksDoesNotBlameAnIdleProcess(t *testing.T) {
	const waves, locksPerWave, ttl = 8, 100, time.Minute
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		s := sessionWithRenewHook(t, ttl, func(context.Context) error { return errLinkDown })
		var all sync.WaitGroup
		for i := range waves * locksPerWave {
			all.Go(func() {
				time.Sleep(time.Duration(i/locksPerWave) * ttl / 4)
				key := fmt.Sprint(i)
				err := s.Mutex(key).Do(t.Context(), func(ctx context.Context) error {
					<-ctx.Done()
					return nil
				})
				if want := fmt.Sprintf("lost %q: expired: %v", key, errLinkDown); err == nil || err.Error() != want {
					t.Errorf("got %v, want %s", err, want)
				}
			})
		}
		all.Wait()
	})
}
