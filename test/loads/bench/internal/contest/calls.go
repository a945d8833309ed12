package contest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// callTimeout is how long a call of an open load waits for the lock. A call that fails counts as
// having waited that long.
const callTimeout = 2 * time.Second

// openLoadJob is one process's part of an open load. Each call starts at its planned time in a
// goroutine of its own, whether or not earlier calls were served.
type openLoadJob struct {
	s      *jobSpec
	client Client
	checks *sharedState

	// These timers are more precise than Go's, which could stretch a hold of 1 ms to 2 ms. A timer
	// serves one goroutine at a time, so endOfHold has one timer per key.
	nextCall  preciseTimer
	endOfHold []preciseTimer
}

func newOpenLoadJob(s *jobSpec) (*openLoadJob, error) {
	all, err := openSharedState(s.Shared)
	if err != nil {
		return nil, err
	}
	j := &openLoadJob{s: s, checks: all, endOfHold: make([]preciseTimer, s.Keys)}
	if j.nextCall, err = newPreciseTimer(); err != nil {
		return nil, err
	}
	for key := range j.endOfHold {
		if j.endOfHold[key], err = newPreciseTimer(); err != nil {
			return nil, err
		}
	}
	j.client, err = openClient(s)
	return j, err
}

func (j *openLoadJob) close() {
	j.client.Close()
	j.nextCall.Close()
	for _, a := range j.endOfHold {
		a.Close()
	}
}

// callOutcome is what happened to one call.
type callOutcome struct {
	cycleRunner           // runs the checks, and keeps the error of Unlock
	due         time.Time // the call's planned start
	served      bool      // whether the call got the lock in time

	// wait is measured from the planned start, due, so it includes any delay in starting the call.
	wait time.Duration

	// handOver is the time from the start of another process's Unlock to the grant. It is 0 unless
	// the call waited for that Unlock.
	handOver time.Duration

	alarmErr error
}

func (j *openLoadJob) round(o roundRequest, r *roundReport) error {
	var outcomes []*callOutcome
	var due time.Time
	var running sync.WaitGroup
	defer running.Wait()
	for _, call := range o.Traffic.arrivals(j.s.Processes, j.s.Keys) {
		due = o.At.Add(call.at)
		if call.process != j.s.First {
			continue
		}
		if err := j.nextCall.sleep(time.Until(due)); err != nil {
			return err
		}
		out := &callOutcome{due: due}
		outcomes = append(outcomes, out)
		running.Go(func() { j.runCall(call.key, out) })
	}
	running.Wait()
	// Don't report yet: that would take CPU time from the last calls of other processes.
	time.Sleep(time.Until(due))
	var err error
	for _, out := range outcomes {
		out.addTo(r)
		err = errors.Join(err, out.alarmErr)
	}
	return err
}

// runCall locks, holds and unlocks once.
func (j *openLoadJob) runCall(key int, out *callOutcome) {
	ctx, cancel := context.WithDeadline(context.Background(), out.due.Add(callTimeout))
	defer cancel()
	out.l = j.client.Mutex(j.s.numberedKey(key))
	out.check = j.checks.of(key)
	if out.l.Lock(ctx) != nil {
		out.wait = callTimeout
		return
	}
	granted := time.Now()
	out.wait = min(granted.Sub(out.due), callTimeout) // a library may overrun its deadline
	out.served = out.wait < callTimeout
	out.enter()

	me := int64(j.s.First + 1)
	previous := atomic.SwapInt64(&out.check.holder, me)
	released := time.Unix(0, atomic.LoadInt64(&out.check.released))
	if previous != me && out.due.Before(released) {
		out.handOver = granted.Sub(released)
	}

	out.alarmErr = j.endOfHold[key].sleep(j.s.Hold)
	out.countCycle()
	atomic.StoreInt64(&out.check.released, time.Now().UnixNano())
	out.leave()
	if err := out.l.Unlock(); err != nil {
		out.recordFailure(err)
	}
}

func (out *callOutcome) addTo(r *roundReport) {
	r.Workers = append(r.Workers, workerResult{out.cycles, micros(out.wait)})
	r.Samples["wait"] = append(r.Samples["wait"], micros(out.wait))
	if out.handOver > 0 {
		r.Samples["handover"] = append(r.Samples["handover"], micros(out.handOver))
	}
	if !out.served {
		r.Sums[failedCallsColumn.key]++
	}
	out.addErrorCounts(r)
}
