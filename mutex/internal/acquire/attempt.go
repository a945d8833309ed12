package acquire

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// attemptState is what the store may know of the attempts for one key: an owner, a queue entry, perhaps a
// lease. It sees to it that nothing stays behind there. One goroutine at a time uses it.
type attemptState struct {
	client *Client
	key    string
	policy *lease.Policy // only TTL and Reader reach the store
	waits  bool          // its callers wait for the holder

	want     lease.Term     // the request of this attempt; it has no owner before the first one
	inFlight *asyncRequest  // the call whose answer is not noted yet; or nil
	spent    bool           // the owner of want was refused
	doubt    doubt          // what Acquire may have left on a server
	inQueue  bool           // Wait may have left a ticket in the queue, or a grant; a release undoes both
	unused   *lease.Manager // a lease that no caller has; it is released before the next attempt

	// What the backend's answers have said.
	holder      backend.Token // of the hold that has refused the last attempt; zero if unknown
	rank        int64         // see backend.RankTicket; or zero
	shared      bool          // the last grant was a shared lease, or readers have refused the last attempt
	contended   bool          // another owner was seen to hold the key
	queued      bool          // Wait has granted the key, or says that it has waited in a queue
	readersPass bool          // Wait says that new readers overtake this waiter
}

// doubt says whether the request of an attempt may have been granted without our knowledge.
type doubt uint8

const (
	noDoubt  doubt = iota // it was not sent, or it was answered
	noAnswer              // it got no answer, and can be repeated
	resent                // the same, and it has been repeated
)

func (a *attemptState) owner() string { return a.want.Lease.Owner }

// startOver forgets the last request, with its owner and its ticket.
func (a *attemptState) startOver() {
	a.want.Lease = backend.Lease{Key: a.key, TTL: a.policy.TTL, Reader: a.policy.Reader}
}

// drawOwner begins a new attempt, which keeps the ticket.
func (a *attemptState) drawOwner() {
	a.want.Lease.Owner = a.client.ownerFor(a.key)
	a.spent = false
}

// startTerm sets the moment from which a grant counts: before anything is sent.
func (a *attemptState) startTerm() {
	now := time.Now()
	a.want.Lease.Start = now
	a.want.Start = a.client.cfg.Clock.Moment(now)
}

// age returns the time since startTerm.
func (a *attemptState) age() time.Duration { return time.Since(a.want.Lease.Start) }

// prepare sets what the next Acquire asks for. It fails if an earlier lease has to be released first, and
// that release gets no answer.
func (a *attemptState) prepare(ctx context.Context) error {
	if a.doubt != noDoubt {
		if a.worthResending() {
			a.doubt = resent
			return nil
		}
		// The release is needed however old the request is: on a server, a term counts from its arrival.
		a.abandon()
	}
	if a.unused != nil {
		if err := a.unused.Release(ctx); err != nil {
			return err
		}
		a.unused = nil
		a.startOver()
	}
	if a.owner() == "" { // otherwise the Acquire follows a Wait, and has its owner
		a.drawOwner()
	}
	a.startTerm()
	return nil
}

// worthResending reports whether a grant of want would still be valid for long enough.
func (a *attemptState) worthResending() bool {
	return a.policy.WorthHolding(a.want, a.client.cfg.Clock.Now())
}

// acquireFailed notes what an Acquire that failed may have left on a server.
func (a *attemptState) acquireFailed(got backend.Lease, err error) {
	a.shared = got.Shared
	switch {
	case errors.Is(err, backend.ErrHeld):
		a.doubt = noDoubt
		a.spent = true
		a.holder = got.Token
	case fail.IsInvalid(err), backend.Unsent(err):
		// This request has changed nothing, but an earlier copy of it is still in doubt.
	case a.doubt == noDoubt:
		a.doubt = noAnswer
	}
}

// acquired returns the term of a lease that Acquire has granted.
func (a *attemptState) acquired(got backend.Lease) lease.Term {
	// Validity counts from before the request, whatever the backend says.
	if got.Start.After(a.want.Lease.Start) {
		got.Start = a.want.Lease.Start
	}
	return a.granted(got)
}

// granted returns the term of any grant of want. It counts from got.Start, if the backend has set that.
func (a *attemptState) granted(got backend.Lease) lease.Term {
	a.shared = got.Shared

	t := a.want
	t.Lease.Token = got.Token
	t.Lease.TTL = min(got.TTL, t.Lease.TTL)
	if got.Start.IsZero() {
		return t
	}
	asked := t.Lease.Start
	t.Lease.Start = got.Start
	t.Start.At += got.Start.Sub(asked)
	if got.Start.Before(asked) {
		t.Start.Suspended -= clock.SuspendedBetween(got.Start, asked)
	}
	return t
}

// waitAnswer names what the fields of a Lease mean when Wait returns it.
type waitAnswer struct {
	granted     bool // otherwise it is only a hint that an Acquire may succeed
	sawOthers   bool // without a grant: the waiter has been behind another owner
	readersPass bool // with a hint: the queue does not stop new readers
}

func waitAnswerOf(got backend.Lease) waitAnswer {
	return waitAnswer{granted: got.TTL > 0, sawOthers: got.Key != "", readersPass: got.Shared}
}

// waited notes the answer of a Wait. Without an error or a grant, it is time for an Acquire.
func (a *attemptState) waited(got backend.Lease, err error) (_ lease.Term, granted bool) {
	if err == nil || !backend.Unsent(err) {
		a.inQueue = true
	}
	answer := waitAnswerOf(got)
	switch {
	case err != nil:
		a.contended = a.contended || answer.sawOthers
		a.rank = cmp.Or(backend.RankOf(got.Ticket), a.rank)
		return lease.Term{}, false
	case !answer.granted:
		a.queued = a.queued || answer.sawOthers
		a.readersPass = answer.readersPass
		a.want.Lease.Ticket = got.Ticket
		return lease.Term{}, false
	}
	a.queued = true
	return a.granted(got), true
}

// isPending reports whether the attempt is in the store's queue, or on its way there.
func (a *attemptState) isPending() bool { return a.inFlight != nil || a.inQueue }

// nextVerb returns the request with which the next caller continues a pending acquisition.
func (a *attemptState) nextVerb() verb {
	switch {
	case a.inFlight != nil:
		return a.inFlight.verb
	case a.spent:
		return waitVerb
	}
	return acquireVerb
}

// finishAsync ends the request in flight as ctx has ended, and returns it with its answer.
func (a *attemptState) finishAsync(ctx context.Context) *asyncRequest {
	req := a.inFlight
	a.inFlight = nil
	req.ctx.endLike(ctx)
	<-req.done
	return req
}

// settle ends the request in flight, if there is one, when no caller is left to take its answer.
func (a *attemptState) settle() {
	if a.inFlight == nil {
		return
	}
	req := a.finishAsync(context.Background())
	if req.aborted != nil {
		a.client.cfg.Report(a.key, req.aborted)
	}
	switch req.verb {
	case waitVerb:
		a.waited(req.got, req.err)
	case acquireVerb:
		a.acquireFailed(req.got, cmp.Or(req.err, fail.ErrUnknown)) // a grant is released as if its reply was lost
	}
}

// starves reports, after a refusal, whether this is a writer that new readers could pass for ever.
func (a *attemptState) starves() bool {
	hasNoTicket := a.client.waiter == nil || a.readersPass
	behindReaders := a.shared && !a.policy.Reader
	return behindReaders && hasNoTicket
}

// keep gives a lease to a manager, which answers for the attempt from now on. The lease is unused so far.
func (a *attemptState) keep(t lease.Term) {
	a.unused = a.client.cfg.Pool.Keep(t, a.policy)
	a.doubt = noDoubt
	a.inQueue = false
}

// abandon makes an unused lease of a request that may have been granted or queued, so that it is released.
func (a *attemptState) abandon() {
	a.settle()
	if a.doubt != noDoubt || a.inQueue {
		a.keep(a.want)
	}
}

// discardUnused has the unused lease, if there is one, released in the background.
func (a *attemptState) discardUnused(ctx context.Context) {
	if a.unused != nil {
		a.unused.Discard(ctx)
		a.unused = nil
	}
}
