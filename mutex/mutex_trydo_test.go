package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

// Twenty hosts, whose clocks differ, start a job that takes a millisecond. It must run exactly once
// in each round.
func TestJobRunsOnOneOfManyHosts(t *testing.T) {
	for _, nodes := range []int{1, 3, 5} {
		for name, job := range map[string]scheduledJob{
			"every minute": {interval: time.Minute, maxSkew: 10 * time.Second, minHold: 30 * time.Second, rounds: 30},
			"every night":  {interval: 24 * time.Hour, maxSkew: 10 * time.Minute, minHold: 15 * time.Minute, rounds: 3},
		} {
			t.Run(fmt.Sprint(nodes, " nodes ", name), func(t *testing.T) {
				if nodes > 1 && job.rounds > 3 {
					effort.Full(t, "many rounds on a quorum")
				}
				runInBubble(t, func(t *testing.T) {
					stores := make([]backend.Backend, nodes)
					for i := range stores {
						stores[i] = memory.New(nil)
					}
					job.run(t, newQuorumSessions(t, stores, 20, &mutex.Options{MinHold: job.minHold}))
				})
			})
		}
	}
}

// scheduledJob is a job that all hosts start by their own clocks. The clocks differ by up to
// maxSkew, but agree in every second round.
type scheduledJob struct {
	interval, maxSkew, minHold time.Duration
	rounds                     int
}

func (j scheduledJob) run(t *testing.T, hosts []*mutex.Session) {
	for round := range j.rounds {
		begin := time.Now()
		var runs atomic.Int32
		var jobs sync.WaitGroup
		for _, s := range hosts {
			jobs.Go(func() {
				time.Sleep(rand.N(time.Duration(1-round%2)*j.maxSkew + 1))
				err := s.Mutex("job").TryDo(t.Context(), func(context.Context) error {
					runs.Add(1)
					time.Sleep(ms)
					return nil
				})
				if err != nil && !errors.Is(err, mutex.ErrHeld) {
					t.Error(err)
				}
			})
		}
		jobs.Wait()
		if got := runs.Load(); got != 1 {
			t.Errorf("round %d: the job ran %d times", round, got)
		}
		time.Sleep(time.Until(begin.Add(j.interval)))
	}
}

func TestTryDoWaitsForAServerAndNotForAHolder(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		beginOutage(n, 10*time.Second)
		m, ran := newMutex(t, n, nil), 0
		job := func(ctx context.Context) error {
			ran++
			wantErr(t, m.TryDo(ctx, nil), mutex.ErrHeld) // the nil function is never called
			if m.Current() != nil {
				t.Error("Current shows a hold that Lock did not begin")
			}
			return errLinkDown
		}
		wantErr(t, m.TryDo(t.Context(), job), errLinkDown)
		if ran != 1 {
			t.Errorf("the job ran %d times", ran)
		}
		synctest.Wait()
		wantKeyFree(t, n)
	})
}

// Every host runs this code, from its crontab or from a timer on its own clock.
func ExampleLeased_TryDo() {
	// MinHold has to exceed the difference between the hosts' clocks.
	s, err := mutex.NewSession(memory.New(nil), &mutex.Options{MinHold: 30 * time.Second})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx := context.Background()
	defer s.Close(ctx)
	for range 3 {
		err = s.Mutex("nightly report").TryDo(ctx, func(context.Context) error {
			fmt.Println("writing the report")
			return nil
		})
		if errors.Is(err, mutex.ErrHeld) {
			fmt.Println("another does it")
		}
	}
	// Output:
	// writing the report
	// another does it
	// another does it
}

// A scheduler's adapter takes the lock before a run of a job, and unlocks it in another call.
func ExampleLeased_ForJob() {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx := context.Background()
	defer s.Close(ctx)

	job := s.Mutex("nightly report").ForJob()
	if err := job.TryLock(ctx); err != nil {
		fmt.Println("skipping this run:", err)
		return
	}
	fmt.Println("writing the report")
	fmt.Println(job.Unlock(ctx))
	// Output:
	// writing the report
	// <nil>
}
