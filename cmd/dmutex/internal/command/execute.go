package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/job"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/supervise"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// execute runs the command under the lock, and returns dmutex's *exitError.
func (r *runRequest) execute(ctx context.Context) error {
	// Find the command first, so that a host that lacks it does not take the lock.
	path, err := job.Find(r.argv[0])
	if err != nil {
		return exitErrorForStartFailure(err)
	}
	consequence := r.argv[0] + " was not run"
	s, err := r.openSession(ctx, r.options, consequence)
	if err != nil {
		return err
	}
	defer s.close()
	signals := catchTerminationSignals()
	return r.withLock(ctx, s, signals, consequence, func(g grant) error {
		return r.runJob(s, g, path, signals)
	})
}

// runJob runs the command once the lock is granted, unlocks, and waits for --min-hold if necessary.
// It returns dmutex's *exitError.
func (r *runRequest) runJob(s *session, g grant, path string, signals chan os.Signal) error {
	granted := time.Now()
	signal.Notify(signals, job.Signals()...)
	// The lock may be lost already, if this process was suspended after the grant.
	if err := g.Err(); err != nil {
		return exitErrorf(codeLost, "%s was not run: %s", r.argv[0], r.whyLost(err))
	}
	j, err := job.Start(path, r.argv, r.jobEnvironment(g), g.Until())
	if err != nil {
		return exitErrorForStartFailure(err)
	}
	// Print warnings from goroutines, so that a blocked stderr can't hold up the supervision.
	var warnings sync.WaitGroup
	end := supervise.Run(g, j, signals, r.killAfter, func(p job.Process) {
		warnings.Go(func() { printMessage(fmt.Sprintf("can't stop %v, which belongs to another user: stop it by hand", p)) })
	})
	took := time.Since(granted)
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	// If Unlock fails with an error other than ErrLost, the lock is left to expire.
	loss := g.Unlock(ctx)
	warnings.Wait()

	e := r.exitErrorAfterJob(j, end, took, loss)
	if !end.Signalled && !errors.Is(loss, mutex.ErrLost) && time.Since(granted) < r.minHold {
		if e.err != nil { // print the error now, since the wait for --min-hold can be long
			printMessage(explain.Error(e.err))
			e.err = nil
		}
		r.awaitMinHold(s, g, granted, signals)
	}
	return e
}

// exitErrorAfterJob decides how dmutex exits after the job has ended. loss is the error from
// Unlock.
func (r *runRequest) exitErrorAfterJob(j *job.Job, end supervise.Outcome, took time.Duration, loss error) *exitError {
	why := r.whyLost(loss)
	if end.Lost && took+r.killAfter+time.Second > r.maxHold {
		why = fmt.Sprintf("it ran for longer than --max-hold %v", r.maxHold)
	}
	switch {
	case end.Survivors && !end.Lost:
		return exitErrorf(codeLost, "processes of %s could not be stopped, and still run without the lock", r.argv[0])
	case end.Survivors:
		return exitErrorf(codeLost, "processes of %s could not be stopped, and still run without the lock: %s", r.argv[0], why)
	case end.Overran:
		return exitErrorf(codeLost, "%s could not be stopped, and may have run without the lock: %s", r.argv[0], why)
	case end.Lost:
		return exitErrorf(codeLost, "%s was stopped: %s", r.argv[0], why)
	case errors.Is(loss, mutex.ErrLost):
		return exitErrorf(codeLost, "%s has ended with exit code %d, but another process may have had the lock meanwhile: %s", r.argv[0], end.Code, why)
	}
	e := &exitError{code: end.Code}
	if end.Typed {
		e.beforeExit = j.Interrupt
	}
	return e
}

// whyLost returns a message that says why the lock was lost, or was about to expire.
func (r *runRequest) whyLost(loss error) string {
	l, ok := errors.AsType[*mutex.LostError](loss)
	switch {
	case !ok || l.Reason == mutex.Expired && l.Err == nil:
		return fmt.Sprintf("the lock %q could not be renewed", r.name)
	case l.Reason == mutex.Expired:
		return fmt.Sprintf("the lock %q could not be renewed: %v", r.name, l.Err)
	case l.Reason == mutex.Taken:
		return fmt.Sprintf("the lock %q was revoked, deleted on the server, or taken over", r.name)
	}
	return l.Error()
}

// awaitMinHold keeps the process alive so that the session can renew the lock. It returns when
// --min-hold is over, when the lock is lost or parked (kept by the server without renewals), or on
// a termination signal.
func (r *runRequest) awaitMinHold(s *session, g grant, granted time.Time, signals <-chan os.Signal) {
	ctx, cancel := context.WithDeadline(s.minHoldCtx, granted.Add(r.minHold))
	defer cancel()
	go func() {
		// Poll until the lock is parked, and so needs no more renewals. One check is not enough,
		// since the session retries if parking fails.
		for d := time.Duration(0); sleep.For(ctx, d); d = min(2*d+time.Second, time.Minute) {
			seen, err := s.Inspect(ctx, g.key)
			if deadline, _ := ctx.Deadline(); err == nil && seen.Parked && seen.Token == g.token && seen.Left+time.Second > time.Until(deadline) {
				cancel()
			}
		}
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case sig := <-signals:
			if slices.Contains(terminationSignals, sig) {
				return
			}
		}
	}
}

func exitErrorForStartFailure(err error) error {
	if e, ok := errors.AsType[*job.NotRun](err); ok {
		return &exitError{code: e.Code, err: err}
	}
	return err
}
