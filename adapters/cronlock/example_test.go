package cronlock_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/adapters/cronlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Job and FuncJob stand in for the types of robfig/cron, which this module does not import.
type (
	Job     interface{ Run() }
	FuncJob func()
)

func (f FuncJob) Run() { f() }

// Two hosts start the same job at three o'clock. The second one is late, and skips it.
func ExampleWrapper() {
	ctx := context.Background()
	b := memory.New(nil) // or redis.Open
	for _, host := range []string{"first", "second"} {
		locks, err := mutex.NewSession(b, nil)
		if err != nil {
			log.Fatal(err)
		}
		defer locks.Close(ctx)

		nightly := locks.Mutex("nightly").With(mutex.LockOptions{MinHold: 5 * time.Minute})
		// With package cron, write Wrapper[cron.Job](ctx, nightly, cron.DefaultLogger).
		single := cronlock.Wrapper[Job](ctx, nightly, nil)
		job := single(FuncJob(func() { fmt.Println("the", host, "host runs the job") }))

		job.Run() // in a real program: c.AddJob("0 3 * * *", job)
	}
	// Output: the first host runs the job
}

// An @every interval counts from each host's own start time, so the hosts try at different times.
// MinHold therefore has to cover almost the whole interval.
func ExampleWrapper_interval() {
	ctx := context.Background()
	b := memory.New(nil) // or redis.Open
	for _, host := range []string{"first", "second"} {
		locks, err := mutex.NewSession(b, nil)
		if err != nil {
			log.Fatal(err)
		}
		defer locks.Close(ctx)

		const interval = 10 * time.Minute
		invoices := locks.Mutex("invoices").With(mutex.LockOptions{MinHold: interval - 5*time.Second})
		single := cronlock.Wrapper[Job](ctx, invoices, nil)
		job := single(FuncJob(func() { fmt.Println("the", host, "host sends the invoices") }))

		job.Run() // in a real program: c.AddJob("@every 10m", job)
	}
	// Output: the first host sends the invoices
}
