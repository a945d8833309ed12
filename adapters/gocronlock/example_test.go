package gocronlock_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Lock stands in for gocron.Lock, since this module does not import gocron.
type Lock interface {
	Unlock(ctx context.Context) error
}

// Two hosts start the same job. The second one is late, and skips it.
func ExampleNewLocker() {
	ctx := context.Background()
	b := memory.New(nil) // or redis.Open
	for _, host := range []string{"first", "second"} {
		locks, err := mutex.NewSession(b, nil)
		if err != nil {
			log.Fatal(err)
		}
		defer locks.Close(ctx)

		locker := gocronlock.NewLocker[Lock](locks).With(mutex.LockOptions{MinHold: 55 * time.Second})

		// With gocron.WithDistributedLocker(locker), the scheduler does this for each run:
		if lock, err := locker.Lock(ctx, "nightly"); err == nil {
			fmt.Println("the", host, "host runs the job with token", locks.Mutex("nightly").Current().Token())
			if err := lock.Unlock(ctx); err != nil {
				log.Fatal(err)
			}
		}
	}
	// Output: the first host runs the job with token 1
}

// The interval of a gocron.DurationJob counts from each host's own start time, so the hosts try at
// different times. MinHold therefore has to cover almost the whole interval.
func ExampleLocker_With() {
	ctx := context.Background()
	b := memory.New(nil) // or redis.Open
	for _, host := range []string{"first", "second"} {
		locks, err := mutex.NewSession(b, nil)
		if err != nil {
			log.Fatal(err)
		}
		defer locks.Close(ctx)

		const interval = 10 * time.Minute
		locker := gocronlock.NewLocker[Lock](locks).With(mutex.LockOptions{MinHold: interval - 5*time.Second})

		// With scheduler.NewJob(gocron.DurationJob(interval), task, gocron.WithName("invoices"),
		// gocron.WithDistributedJobLocker(locker)), the scheduler does this for each run:
		if lock, err := locker.Lock(ctx, "invoices"); err == nil {
			fmt.Println("the", host, "host sends the invoices")
			if err := lock.Unlock(ctx); err != nil {
				log.Fatal(err)
			}
		}
	}
	// Output: the first host sends the invoices
}

// The first host that asks becomes the leader, and remains the leader.
func ExampleNewElector() {
	ctx := context.Background()
	b := memory.New(nil) // or redis.Open
	for _, host := range []string{"first", "second"} {
		locks, err := mutex.NewSession(b, nil)
		if err != nil {
			log.Fatal(err)
		}
		defer locks.Close(ctx)

		elector := gocronlock.NewElector(locks.Mutex("leader"))

		// With gocron.WithDistributedElector(elector), the scheduler asks before each run:
		fmt.Println("the", host, "host leads:", elector.IsLeader(ctx) == nil)
	}
	// Output:
	// the first host leads: true
	// the second host leads: false
}
