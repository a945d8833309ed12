package adapters_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/distmutex/distmutex/adapters/cronlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Three hosts have the same interval, and start at different times. The job must still run only
// once per interval.
func TestCronRunsAJobOnOneOfThreeHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		var runs atomic.Int32
		var log reportLog
		for range 3 {
			s := newSession(t, b, nil)
			defer s.Close(t.Context())
			c := cron.New(cron.WithLocation(time.UTC))
			defer func() { <-c.Stop().Done() }()
			m := s.Mutex("report").With(mutex.LockOptions{MinHold: time.Minute - 5*time.Second})
			single := cronlock.Wrapper[cron.Job](t.Context(), m, &log)
			if _, err := c.AddJob("@every 1m", single(cron.FuncJob(func() { runs.Add(1) }))); err != nil {
				t.Fatal(err)
			}
			c.Start()
			time.Sleep(19 * time.Second)
		}
		time.Sleep(10 * time.Minute)
		if n := runs.Load(); n != 10 {
			t.Errorf("got %d runs in ten minutes, want 10", n)
		}
		log.want(t, "after ten minutes")
	})
}

// jobOptions suit tests that start a job again at once, or let it hang.
var jobOptions = mutex.LockOptions{MinHold: time.Millisecond, MaxHold: time.Hour}

func jobMutex(s *mutex.Session) *mutex.Leased { return s.Mutex("report").With(jobOptions) }

func TestCronLogsALostLockAndASkippedRun(t *testing.T) {
	s := newSession(t, memory.New(nil), nil)
	var log reportLog
	job := cronlock.Wrapper[cron.Job](t.Context(), jobMutex(s), &log)(cron.FuncJob(func() {
		_ = s.Close(t.Context()) // Close ends all holds
	}))
	job.Run()
	job.Run()
	log.want(t, "after two runs", mutex.ErrLost, mutex.ErrClosed)
}

func TestCronLogsAJobThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSession(t, memory.New(nil), nil)
		defer s.Close(t.Context())
		var log reportLog
		cronlock.Wrapper[cron.Job](t.Context(), jobMutex(s), &log)(cron.FuncJob(func() {
			time.Sleep(61 * time.Minute)
			log.want(t, "while the job hangs", mutex.ErrLost)
		})).Run()
		log.want(t, "after the job")
	})
}

func TestCronReportsNoRecoveryWhileAJobHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r reportLog
		s := newSession(t, memory.New(nil), r.options())
		defer s.Close(t.Context())
		resume := make(chan struct{})
		job := cronlock.Wrapper[cron.Job](t.Context(), jobMutex(s), nil)(cron.FuncJob(func() { <-resume }))
		go job.Run()
		time.Sleep(time.Hour + time.Second)
		job.Run()
		r.want(t, "after a skipped run", mutex.ErrLost)
		close(resume)
		synctest.Wait()
		job.Run()
		r.want(t, "after the next run", mutex.ErrRecovered)
	})
}

func TestCronWithoutALoggerReportsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r reportLog
		b := newFlakyBackend(memory.New(nil))
		s := newSession(t, b, r.options())
		defer s.Close(t.Context())
		job := cronlock.Wrapper[cron.Job](t.Context(), jobMutex(s), nil)(cron.FuncJob(func() {}))
		for _, down := range []bool{true, true, false, false} {
			b.down.Store(down)
			job.Run()
			time.Sleep(time.Second)
		}
		r.want(t, "after four runs", backend.ErrUnavailable, mutex.ErrRecovered)
	})
}

func Example_cron() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		panic(err)
	}
	defer locks.Close(ctx)
	c := cron.New()
	job := cron.FuncJob(func() { fmt.Println("this host has the job") })
	nightly := locks.Mutex("nightly").With(mutex.LockOptions{MinHold: 5 * time.Minute})
	single := cronlock.Wrapper[cron.Job](ctx, nightly, cron.DefaultLogger)
	id, err := c.AddJob("0 3 * * *", cron.NewChain(single).Then(job))
	if err != nil {
		panic(err)
	}
	c.Entry(id).Job.Run() // c.Start would do this at three o'clock
	// Output: this host has the job
}
