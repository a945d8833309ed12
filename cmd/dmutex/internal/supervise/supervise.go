// Package supervise runs a job for as long as its lock lasts, and no longer.
package supervise

import (
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/job"
)

const (
	// margin is how long before the end of the lock the job is killed: it takes time to die.
	margin = 50 * time.Millisecond

	// poll is how often Run checks whether the rest of a job has ended, which no signal reports.
	poll = 10 * time.Millisecond

	// recheck is how often Run reads how long the lock lasts. Timers pause while the machine is
	// suspended, and Lock.Until does not.
	recheck = time.Second

	// linger is how long the rest of a failed job may take to end by itself. A tee has to write the
	// job's last lines.
	linger = time.Second

	// dying is how long Run waits for killed processes.
	dying = time.Second
)

// Lock is a *mutex.Hold or a *mutex.Holds.
type Lock interface {
	Until() time.Time
	Lost() <-chan struct{}
	Err() error
}

// Outcome is how a job ended.
type Outcome struct {
	job.End
	Lost      bool // the lock ended before the job did
	Signalled bool // somebody asked the job to end, by a signal or Ctrl-C
	Overran   bool // the lock was ending, and a process of the job could not be signalled
	Survivors bool // processes that should have been stopped still run
}

// Run waits for the end of a job that was started under a lock, and passes signals on to it.
//
// If the lock is not renewed, Run asks the job to stop killAfter before the lock ends, and kills it
// just before that end. If the lock was taken away, Run kills the job at once.
//
// If the command fails or a signal ends it, Run stops the rest of the job too, within killAfter. If
// it ends by itself with exit code 0, the processes that it leaves behind live on.
//
// Run calls denied, which must not block, once for each process that it may not signal. It waits for
// such a process while the lock lasts, or until another signal asks it to end.
func Run(lock Lock, j *job.Job, signals chan os.Signal, killAfter time.Duration, denied func(job.Process)) Outcome {
	s := supervisor{lock: lock, job: j, killAfter: killAfter, onDenied: denied}
	defer j.Leave()
	lost, ended, moved := lock.Lost(), j.Ended, j.Moved
	timer := time.NewTimer(s.check())
	defer timer.Stop()
	for {
		select {
		case e := <-ended:
			e.Typed = e.Signal == syscall.SIGINT && (!s.told && j.HasTerminal() || s.relayed)
			j.CommandEnded()
			ended, s.end = nil, &e
			switch byItself := e.Signal == 0 && !s.told; {
			case lock.Err() != nil || !s.killed.IsZero():
			case byItself && e.Code == 0:
				return s.outcome(false)
			case byItself: // it may have handled a Ctrl-C, which does not reach this process
				s.stopAt = time.Now().Add(min(linger, killAfter/2))
			default:
				s.stop()
			}
			s.deadline = time.Now().Add(killAfter)
		case <-moved:
			moved = nil
			j.Follow()
		case sig := <-signals:
			s.pass(sig)
		case sig := <-j.Stopped:
			if s.killed.IsZero() && j.Suspends(sig) {
				for len(signals) > 0 { // a SIGTSTP among them would stop the job again after fg
					s.pass(<-signals)
				}
				j.Suspend(sig, signals)
				s.resume()
			}
		case <-lost:
			lost = nil
		case <-timer.C:
		}
		next := s.check()
		if s.end != nil {
			if alive := j.Alive(); !alive || s.givenUp() {
				return s.outcome(alive)
			}
		}
		timer.Reset(next)
	}
}

type supervisor struct {
	lock      Lock
	job       *job.Job
	killAfter time.Duration
	onDenied  func(job.Process)

	until time.Time     // the end of validity that the guard was told last
	grace time.Duration // how long before that end the job is asked to stop

	end       *job.End  // of the command; other processes of the job may go on
	deadline  time.Time // by which those have to end
	stopAt    time.Time // when they are asked to; zero if that is not pending
	relayed   bool      // dmutex has passed on a Ctrl-C
	told      bool      // the job got a signal that ends most programs
	signalled bool      // dmutex got such a signal, and passed it on
	impatient bool      // dmutex got one after the command had ended
	expiring  bool      // the job is being stopped because the lock ends
	killed    time.Time // when the job was first killed
	denied    []int     // the processes that could not be signalled
	overran   bool      // one of them was alive while the lock was ending
}

func (s *supervisor) outcome(survivors bool) Outcome {
	return Outcome{
		End:       *s.end,
		Lost:      s.expiring || s.lock.Err() != nil,
		Signalled: s.signalled || s.end.Typed,
		Overran:   s.overran,
		Survivors: survivors,
	}
}

// givenUp reports whether it is pointless to wait for processes that were killed and still run.
func (s *supervisor) givenUp() bool {
	return !s.killed.IsZero() && time.Since(s.killed) > dying && (s.expiring || s.impatient)
}

// check stops the job if the time has come, and returns when to check again.
func (s *supervisor) check() time.Duration {
	until := s.lock.Until()
	left := time.Until(until) - margin
	switch {
	case !s.until.IsZero() && time.Now().After(s.until):
		left = 0 // the guard kills the job, even if a renewal has succeeded just now
	case until.Sub(s.until) > margin: // the lock was renewed
		// A lock that another holder has passed on begins with a short term.
		s.until, s.grace = until, min(s.killAfter, left/2)
		s.job.KillAt(until)
	}
	switch {
	case left <= 0:
		s.expiring = true
		s.kill()
	case left <= s.grace && !s.expiring:
		s.expiring = true
		s.stop()
	case s.end != nil && time.Until(s.deadline) <= 0:
		s.kill()
	case !s.stopAt.IsZero() && time.Until(s.stopAt) <= 0:
		s.stop()
	}
	switch {
	case !s.killed.IsZero() && time.Since(s.killed) > dying:
		return recheck / 4
	case s.end != nil, !s.killed.IsZero():
		return poll
	case s.expiring:
		return min(left, recheck)
	}
	// Half of what is left, so that the guard hears of a renewal well before its deadline.
	return min(left-s.grace, max(left/2, poll), recheck)
}

func (s *supervisor) stop() {
	s.told, s.stopAt = true, time.Time{}
	s.report(s.job.Stop())
}

// kill is called again at each check, since a process may have been about to start another.
func (s *supervisor) kill() {
	if s.killed.IsZero() {
		s.killed = time.Now()
	}
	s.told = true
	s.report(s.job.Kill())
}

func (s *supervisor) report(denied []job.Process) {
	s.overran = s.overran || s.expiring && len(denied) > 0
	for _, p := range denied {
		if !slices.Contains(s.denied, p.PID) {
			s.denied = append(s.denied, p.PID)
			s.onDenied(p)
		}
	}
}

// pass passes a signal on to the job.
func (s *supervisor) pass(sig os.Signal) {
	switch sig {
	case syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM:
		s.told, s.signalled, s.impatient = true, true, s.end != nil
		s.relayed = sig == syscall.SIGINT && s.job.Relays()
		s.report(s.job.Signal(sig))
	default:
		if job.Continues(sig) {
			s.resume()
		} else {
			s.job.Signal(sig)
		}
	}
}

// resume continues a job that was stopped, unless the lock has ended meanwhile.
func (s *supervisor) resume() {
	if time.Until(s.lock.Until()) > margin {
		s.job.Resume()
	}
}
