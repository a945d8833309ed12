// Package progress measures whether the callers of a lock make progress: whether the lock is in use
// while they wait, whether each of them gets turns, and what waiting costs the store.
//
// [Run] puts one of the [Loads] on a backend, through real sessions of package mutex, and returns
// [Figures]. [Load.Judge] compares them with the load's bounds. A run is not repeatable, since the
// product and the simulated network draw random pauses.
package progress

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// Open returns the backend of one process. All backends of a run share their stores, which are
// empty at first, and reach them through [Process.Remote] or a similar method. The caller of Run
// closes the backends.
type Open func(*Process) (backend.Backend, error)

const (
	startSpread  = 50 * time.Millisecond // the longest random delay added to a caller's start
	loopPause    = time.Millisecond      // the pause between the calls of a loop
	shutdownTime = time.Minute           // the time for the last requests to finish
)

// Run measures one load. That takes minutes on a real clock, so call Run in a testing/synctest
// bubble. Run returns an error if open fails, if ctx ends, if two holds that should exclude each
// other overlap, or if a call gets an error that is unexpected for this load.
func Run(ctx context.Context, load Load, open Open) (Figures, error) {
	defer time.Sleep(shutdownTime) // let leftover goroutines end before the synctest bubble does
	return RunInRealTime(ctx, load, open)
}

// RunInRealTime measures one load as Run does, but on the real clock, for use with real servers. It
// takes up to a minute.
func RunInRealTime(ctx context.Context, load Load, open Open) (Figures, error) {
	r := &loadRun{meter: newMeter()}
	running, stop := context.WithCancel(ctx)
	defer r.close(context.WithoutCancel(ctx))
	defer stop()

	for _, group := range load.groups {
		for range group.processes {
			if err := r.addClient(group, load.MaxInFlight, open); err != nil {
				return Figures{}, err
			}
		}
	}
	for _, c := range r.clients {
		c.start(running)
	}
	sleep.For(ctx, load.warmUp)
	r.meter.reset()
	if !sleep.For(ctx, load.length) {
		return Figures{}, ctx.Err()
	}
	return r.meter.figures()
}

// loadRun is one call of Run.
type loadRun struct {
	meter      *meter
	clients    []*client
	goroutines sync.WaitGroup
}

func (r *loadRun) addClient(g processGroup, maxInFlight map[int]int, open Open) error {
	p := newProcess(len(r.clients), g.network)
	b, err := open(p)
	if err != nil {
		return fmt.Errorf("opening the backend of process %d: %w", p.Index, err)
	}
	// Discard the session's error reports. The meter already counts lost locks, and other errors
	// are expected in a killed process.
	session, err := mutex.NewSession(b, &mutex.Options{MaxInFlight: maxInFlight[p.Index], Report: func(string, error) {}})
	if err != nil {
		return fmt.Errorf("opening the session of process %d: %w", p.Index, err)
	}
	r.clients = append(r.clients, &client{loadRun: r, group: g, process: p, session: session})
	return nil
}

// close waits for the callers, which were told to stop, and closes their sessions.
func (r *loadRun) close(ctx context.Context) {
	r.goroutines.Wait()
	ctx, cancel := context.WithTimeout(ctx, shutdownTime)
	defer cancel()
	for _, c := range r.clients {
		r.goroutines.Go(func() { _ = c.session.Close(ctx) }) // fails if a store is unreachable
	}
	r.goroutines.Wait()
}

// client runs the callers of one simulated process, on that process's session.
type client struct {
	*loadRun
	group   processGroup
	process *Process
	session *mutex.Session
}

// start runs the client's callers until ctx ends or the process is killed.
func (c *client) start(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	c.goroutines.Go(func() {
		defer stop()
		if c.group.killedAt == 0 {
			<-ctx.Done()
		} else if sleep.For(ctx, c.group.killedAt) {
			c.process.kill()
		}
	})
	for _, caller := range c.group.callers {
		account := c.meter.addCaller(c.process, caller)
		c.goroutines.Go(func() { c.runCaller(ctx, caller, account) })
	}
}

// runCaller makes the calls of one caller.
func (c *client) runCaller(ctx context.Context, caller caller, a *callerStats) {
	if caller.pace != paceTicks {
		caller.start += rand.N(startSpread)
	}
	if !sleep.For(ctx, caller.start) {
		return
	}
	switch caller.pace {
	case paceOnce:
		c.call(ctx, caller, a)
	case paceLoop:
		for sleep.For(ctx, loopPause) {
			c.call(ctx, caller, a)
		}
	case paceStream, paceTicks:
		for sleep.For(ctx, caller.interval) {
			c.goroutines.Go(func() { c.call(ctx, caller, a) })
		}
	}
}

// call asks for the lock, and on success holds it for the caller's holdTime.
func (c *client) call(ctx context.Context, caller caller, a *callerStats) {
	c.meter.noteWaiting(a)
	hold, err := c.lock(ctx, caller)
	if err != nil {
		c.meter.noteGaveUp(a)
		if ctx.Err() == nil && !c.isExpectedError(caller, err) {
			c.meter.fail(fmt.Errorf("process %d: %w", c.process.Index, err))
		}
		return
	}
	c.meter.noteAcquired(a)
	select {
	case <-time.After(caller.holdTime):
	case <-hold.Lost():
	case <-ctx.Done():
	}
	c.meter.noteReleased(a, hold.Err() != nil)
	_ = hold.Unlock(ctx) // a release that fails shows as idle time
}

// isExpectedError reports whether the workload itself can cause err, for example by a caller's
// deadline or by killing the process.
func (c *client) isExpectedError(caller caller, err error) bool {
	cutOff := c.process.hasStoreDown || c.process.isKilled()
	timedOut := caller.deadline > 0 && errors.Is(err, context.DeadlineExceeded)
	refused := caller.onlyTries && errors.Is(err, mutex.ErrHeld)
	// On an overloaded link, a request can time out at the caller's deadline. The call may then
	// return ErrUnavailable instead of DeadlineExceeded.
	overloaded := caller.deadline > 0 && c.group.network.connections > 0 && errors.Is(err, backend.ErrUnavailable)
	return cutOff || timedOut || refused || overloaded
}

// lockHandle is a *mutex.Hold or a *mutex.Holds.
type lockHandle interface {
	Lost() <-chan struct{}
	Err() error
	Unlock(context.Context) error
}

func (c *client) lock(ctx context.Context, caller caller) (lockHandle, error) {
	if caller.deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, caller.deadline)
		defer cancel()
	}
	key := "progress/" + caller.key
	if caller.slots > 0 {
		return c.session.Semaphore(key, caller.slots).Acquire(ctx, max(caller.weight, 1))
	}
	if caller.secondKey != "" {
		return c.session.All(key, "progress/"+caller.secondKey).Hold(ctx)
	}
	if caller.onlyTries {
		return c.session.Mutex(key).TryHold(ctx)
	}
	if caller.isReader {
		return c.session.RWMutex(key).RHold(ctx)
	}
	return c.session.Mutex(key).Hold(ctx)
}
