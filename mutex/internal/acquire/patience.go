package acquire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/retry"
)

// lastCallTimeout limits a call that begins when Config.Patience is already used up.
const lastCallTimeout = 5 * time.Second

// maxDeadlineTimerLag limits the wait for a context whose deadline has passed, and whose timer is
// late.
const maxDeadlineTimerLag = 100 * time.Millisecond

// knownOutagePause is the time between attempts in an outage whose length the backend has
// announced. The call keeps trying since such an outage can end early, as when an operator declares
// that the servers are new and so need no quarantine.
const knownOutagePause = 2 * time.Second

var (
	// outageBackOff applies while the server refuses calls.
	outageBackOff = fail.BackOff{First: 40 * time.Millisecond, Longest: longestOutagePause}

	// overloadBackOff applies while calls time out.
	overloadBackOff = fail.BackOff{First: time.Second, Longest: 16 * time.Second}

	// spreadBackOff adds a random delay to each retry in an outage of known length, since callers
	// that retry at the same moment split a quorum's vote. The delay grows each time that the
	// outage outlasts its announced end.
	spreadBackOff = fail.BackOff{First: fail.ResendPause, Longest: longestOutagePause}
)

// defaultWait draws the pauses if Config.Wait is nil. nextPause adds a tenth of the time for which
// the caller has waited for the same hold, up to maxExtraPollDelay. A pause is then at most a
// second in all.
var defaultWait = retry.FullJitter(5*time.Millisecond, 250*time.Millisecond)

const maxExtraPollDelay = 750 * time.Millisecond

// errPatienceOver ends a call of the backend when Config.Patience is over.
var errPatienceOver = errors.New("the lock server did not answer in time")

// patience is the retry state of one caller. It decides when the caller gives up, and how long it
// pauses between attempts.
type patience struct {
	client         *Client
	ctx            context.Context // the caller's context
	key            string
	waits          WaitFor
	isScheduledJob bool // see Request.IsJob
	keyOutage      *Outage
	onAttempt      func(error) // may be nil

	calledAt time.Duration // the beginning of the last call of the backend
	failures int           // calls that got neither a grant nor a refusal

	// outageEndsAwaited counts how often the caller has slept until the announced end of an outage.
	outageEndsAwaited int

	sent        bool  // one of the calls may have reached a server
	unavailable error // see Findings
	giveUpErr   error // see Findings

	splitVotes int             // split votes that were retried
	lateGrants int             // grants that came after their term
	backOff    backoff.BackOff // made from Config.Wait by the first pause
	holder     backend.Token   // the holder's token at the last pause
	heldSince  time.Time       // when the caller first paused for that holder
}

// checkCancelled returns an error if nothing more may be sent for the caller.
func (p *patience) checkCancelled() error {
	if err := p.client.cfg.Closed(); err != nil {
		return err
	}
	return p.ctx.Err()
}

// limit returns Config.Patience.
func (p *patience) limit() time.Duration { return p.client.cfg.Patience }

func (p *patience) hasDeadline() bool {
	_, ok := p.ctx.Deadline()
	return ok
}

// outages returns the outages whose duration counts against Config.Patience: the key's own, and
// usually the client-wide outage. The latter is left out if only one shard is down or the outage
// has a known length, since the backend then still answers, and other keys recover at other times.
func (p *patience) outages() []*Outage {
	if isPartialOutage(p.unavailable) || backend.UnavailableFor(p.unavailable) > 0 {
		return []*Outage{p.keyOutage}
	}
	return []*Outage{p.keyOutage, &p.client.outage}
}

// isPartialOutage reports whether err says that other shards of the store are in service. It does
// not look into the errors of a quorum's nodes, which say nothing of the quorum.
func isPartialOutage(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if e, ok := err.(*backend.Error); ok && e.Partial {
			return true
		}
	}
	return false
}

// timeLeft returns how much longer the caller may wait for a backend that is unavailable now.
func (p *patience) timeLeft(now time.Duration) time.Duration {
	if deadline, ok := p.ctx.Deadline(); ok {
		return time.Until(deadline)
	}
	began := now
	for _, o := range p.outages() {
		began = min(began, o.startedAt(now, p.limit()))
	}
	return began + p.limit() - now
}

// startCallTimer notes that a call of the backend begins. It returns a timer that cancels ctx when
// Config.Patience is over, or nil if that does not apply.
func (p *patience) startCallTimer(ctx *lazy.Context) *time.Timer {
	p.calledAt = p.client.cfg.Clock.Elapsed()
	if p.hasDeadline() || p.limit() < 0 {
		return nil
	}
	// Always allow some time, or no call could find that a long outage is over.
	atLeast := min(lastCallTimeout, p.limit())
	return time.AfterFunc(max(p.timeLeft(p.calledAt), atLeast), func() { ctx.Cancel(errPatienceOver) })
}

// noteAnswer notes that the backend has granted or refused an Acquire.
func (p *patience) noteAnswer() {
	p.keyOutage.end()
	p.client.outage.end()
	p.sent = true
	p.unavailable = nil
	if p.onAttempt != nil {
		p.onAttempt(nil)
	}
}

// waitOut decides whether to try again after a call has failed with an error other than ErrHeld. If
// the backend may come back in time, it pauses and returns nil. Otherwise it returns the error with
// which the caller gives up. seed is the random seed for the pauses.
func (p *patience) waitOut(ctx context.Context, err error, seed string) error {
	if !backend.Unsent(err) {
		p.sent = true
	} else if p.sent && errors.Is(err, limit.ErrBusy) {
		err = backend.Repeated(err)
	}
	if p.checkCancelled() != nil || p.limit() < 0 || fail.IsInvalid(err) {
		return err
	}
	timedOut := context.Cause(ctx) == errPatienceOver
	if timedOut {
		err = p.timeOutError(err)
	}
	p.failures++
	temporary := errors.Is(err, backend.ErrUnavailable)
	if temporary {
		p.unavailable = err
	}

	now := p.client.cfg.Clock.Elapsed()
	if p.waits == ForNothing {
		if fail.PauseBeforeResend(ctx, err, p.failures, seed, now-p.calledAt) {
			return nil
		}
		return err
	}

	for _, o := range p.outages() {
		o.noteFailure(err, p.calledAt, now, p.limit())
	}
	if temporary && p.onAttempt != nil {
		p.onAttempt(err)
	}

	left := p.timeLeft(now)
	if temporary && left <= 0 && p.hasDeadline() {
		sleep.For(ctx, maxDeadlineTimerLag) // let the context end, so that the caller's error says so
	}
	outOfTime := timedOut || left <= 0 || left < backend.UnavailableFor(err)
	if !temporary || outOfTime {
		// Tell the callers behind this one if Config.Patience is over, since it ends for them too.
		// A deadline concerns only this caller.
		if !p.hasDeadline() && (temporary || left <= 0) {
			p.giveUpErr = err
		}
		return err
	}
	if !p.pauseForServer(ctx, seed, now, left) {
		return err
	}
	return nil
}

// timeOutError returns the error of a call that the timer of startCallTimer has ended with err. It
// names the server's last error if there is one, and does not look like the end of the caller's
// context.
func (p *patience) timeOutError(err error) error {
	cause := errmask.Context(cmp.Or(p.unavailable, err))
	if !p.sent && errors.Is(err, limit.ErrBusy) {
		return &backend.Error{Op: "acquire", Key: p.key, Err: backend.Unavailable(cause), Unsent: true}
	}
	unknown := fmt.Errorf("%w: %w (%w)", backend.ErrUnavailable, fail.ErrUnknown, cause)
	if !errors.Is(err, limit.ErrBusy) {
		unknown = fail.WithText(p.timeOutText(err), unknown)
	} else if p.unavailable != nil {
		unknown = fail.WithText(cause.Error(), unknown)
	}
	return &backend.Error{Op: "acquire", Key: p.key, Err: unknown, Partial: isPartialOutage(p.unavailable)}
}

// timeOutText returns an error message that says how long the last call waited. It uses only the
// node name from err, that call's error, since the rest of err just reports our own cancellation.
func (p *patience) timeOutText(err error) string {
	text := silenceText(p.client.cfg.Clock.Elapsed()-p.calledAt, p.unavailable)
	if p.unavailable != nil {
		return text
	}
	text = fmt.Sprintf("%v: %s", backend.ErrUnavailable, text)
	if call, ok := errors.AsType[*backend.Error](err); ok && call.Node != "" {
		return call.Node + ": " + text
	}
	return text
}

// pauseForServer sleeps until the next attempt in an outage. It reports false if ctx ends first.
func (p *patience) pauseForServer(ctx context.Context, seed string, now, left time.Duration) bool {
	lasts := backend.UnavailableFor(p.unavailable)
	took := now - p.calledAt
	if lasts > 0 {
		took = 0 // the backend has answered, so a slow call was no time-out
	}
	longest := pauseLimit(p.failures, took, left)
	pause := max(jitter.Of(seed, p.failures, longest), time.Millisecond)
	switch {
	case lasts > 0 && p.isScheduledJob:
		// Retry exactly when the outage ends, as all hosts that start this job do. A host that came
		// later could find the job done and the key free, and would run it again.
		pause = min(pause, max(lasts, fail.ResendPause))
	case lasts > 0:
		spread := jitter.Of(seed, p.failures, spreadBackOff.Limit(p.outageEndsAwaited+1))
		pause = min(lasts, knownOutagePause) + spread
		if lasts <= knownOutagePause {
			p.outageEndsAwaited++
		}
	}
	if !p.hasDeadline() {
		pause = min(pause, left) // wake in time for a last attempt
	}
	for _, o := range p.outages() {
		o.noteWaitUntil(now + min(pause, left))
	}
	return sleep.For(ctx, pause)
}

// pauseLimit bounds the random pause after the nth failure. took is the duration of the failed
// call. A refusal is quick and cheap. A time-out may come from overload, which lasts for as long as
// all clients keep reconnecting, so the pauses after time-outs grow longer. They still leave time
// for further attempts.
func pauseLimit(n int, took, left time.Duration) time.Duration {
	limit := outageBackOff.Limit(n)
	if took < fail.SlowCall || n == 1 { // the first time-out may just mean a dead connection
		return limit
	}
	overloaded := overloadBackOff.Limit(2*n - 1) // four times as long each time
	return max(limit, min(overloaded, left/2))
}

// pauseForHolder sleeps as Config.Wait says. If that says stop, the error is ErrHeld.
// holder is the token of the hold that is in the way, or zero if that is unknown.
func (p *patience) pauseForHolder(ctx context.Context, holder backend.Token) error {
	pause := p.nextPause(holder)
	if pause == backoff.Stop {
		return &backend.Error{Op: "acquire", Key: p.key, Err: backend.ErrHeld}
	}
	if !sleep.For(ctx, max(pause, time.Millisecond)) {
		return ctx.Err()
	}
	return nil
}

func (p *patience) nextPause(holder backend.Token) time.Duration {
	if p.backOff == nil || holder != p.holder {
		p.holder = holder
		p.heldSince = time.Now()
	}
	policy := p.client.cfg.Wait
	var slowDown time.Duration
	if policy == nil {
		policy = defaultWait
		slowDown = min(time.Since(p.heldSince)/10, maxExtraPollDelay)
	}
	if p.backOff == nil {
		p.backOff = policy()
		p.backOff.Reset()
	}
	return p.backOff.NextBackOff() + slowDown
}

// allowLateGrantRetry counts a grant that came after its term, and reports whether it is worth
// another attempt. The first late grant is worth it, since the process or the server may have
// stalled. A second late grant means that the term is too short.
func (p *patience) allowLateGrantRetry() bool {
	p.lateGrants++
	waitsForServer := p.limit() >= 0 && p.waits != ForNothing
	return p.lateGrants == 1 && waitsForServer
}

// maxSplitRetries limits the retries after a split vote. A caller that waits for the server makes
// twice as many.
const maxSplitRetries = 4

// allowSplitVoteRetry counts a split vote, and reports whether it is worth another attempt.
func (p *patience) allowSplitVoteRetry() bool {
	most := maxSplitRetries
	if p.waits == ForServer {
		most *= 2
	}
	if p.splitVotes == most {
		return false
	}
	p.splitVotes++
	return true
}
