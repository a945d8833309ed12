// Package faultlink gives a backendtest.Double the faults that package conformance asks a harness
// for. It carries calls within one process, so unlike package faultnet it works in a
// testing/synctest bubble.
package faultlink

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// ErrReply is the error of a call whose reply was lost.
var ErrReply = errors.New("the reply was lost")

// ErrConnection is the error of a call whose connection broke before the request arrived. The
// call's error is backend.ErrUnavailable too.
var ErrConnection = errors.New("the connection broke")

// Link is the network between one client and a backend. Its calls return when their contexts end. A
// request in flight still arrives, before the same owner's later requests.
type Link struct {
	*backendtest.Double

	mu               sync.Mutex
	lastCallDone     map[string]<-chan struct{} // closed when the owner's last call has ended
	loseNextReply    map[string]*atomic.Bool    // set when the owner's reply is lost
	delayNextRequest map[string]*heldRequest    // keyed by owner; set by Delay
	gate             chan struct{}              // requests wait until this channel is closed
	answersLeft      int                        // answers until the cut-off; negative: no cut-off
	wasCutOff        bool

	replyLoss    *countdownFault // set by LoseReplyAfter
	requestDelay *countdownFault // set by DelayAfter
	replyDelay   time.Duration
	disconnected bool
}

// countdownFault is a fault that fires after the client has received a given number of answers,
// whichever owner makes the next call.
type countdownFault struct {
	answers     int
	heldRequest // its caught field says that the fault has hit
}

// isDue reports whether the fault hits now. t may be nil.
func (t *countdownFault) isDue() bool { return t != nil && t.answers <= 0 && !t.caught }

// heldRequest is a request that is kept back until sent is closed.
type heldRequest struct {
	sent, arrived chan struct{}
	caught        bool // a request has been caught
}

var (
	_ backend.Backend = (*Link)(nil)
	_ backend.Waiter  = Waiting{}
)

// New returns a link to a backend.
func New(to backend.Backend) *Link {
	l := &Link{lastCallDone: make(map[string]<-chan struct{}), loseNextReply: make(map[string]*atomic.Bool),
		delayNextRequest: make(map[string]*heldRequest), gate: make(chan struct{}), answersLeft: -1}
	close(l.gate)
	l.Double = backendtest.Through(to, l.roundTrip)
	return l
}

// LoseReply loses the reply to the owner's next request, which still takes effect. The returned
// function reports whether that has happened.
func (l *Link) LoseReply(owner string) (lost func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loseNextReply[owner] = new(atomic.Bool)
	return l.loseNextReply[owner].Load
}

// Delay holds back the owner's next request, and lets later requests overtake it. The returned
// function delivers the request, and reports whether there was one.
func (l *Link) Delay(owner string) (deliver func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &heldRequest{sent: make(chan struct{}), arrived: make(chan struct{})}
	l.delayNextRequest[owner] = p
	return sync.OnceValue(func() bool {
		l.mu.Lock()
		delete(l.delayNextRequest, owner) // cancel the fault if no request has come yet
		there := p.caught
		l.mu.Unlock()
		close(p.sent)
		if there {
			<-p.arrived
		}
		return there
	})
}

// LoseReplyAfter lets the given number of answers pass, and loses the next. The returned function
// ends the fault, and reports whether it has hit.
func (l *Link) LoseReplyAfter(answers int) (lost func() bool) {
	t := &countdownFault{answers: answers}
	l.withLock(func() { l.replyLoss = t })
	return sync.OnceValue(func() (hit bool) {
		l.withLock(func() { l.replyLoss, hit = nil, t.caught })
		return hit
	})
}

// DelayAfter lets the given number of answers pass, and holds back the next request, whose call
// fails with ErrConnection. The returned function ends the fault, delivers the request, and reports
// whether there was one.
func (l *Link) DelayAfter(answers int) (deliver func() bool) {
	t := &countdownFault{answers, heldRequest{sent: make(chan struct{}), arrived: make(chan struct{})}}
	l.withLock(func() { l.requestDelay = t })
	return sync.OnceValue(func() (hit bool) {
		l.withLock(func() { l.requestDelay, hit = nil, t.caught })
		close(t.sent)
		if hit {
			<-t.arrived
		}
		return hit
	})
}

// Slow delays each answer until restore is called.
func (l *Link) Slow(by time.Duration) (restore func()) {
	l.withLock(func() { l.replyDelay = by })
	return func() { l.withLock(func() { l.replyDelay = 0 }) }
}

// Disconnect fails each call with ErrConnection until reconnect is called.
func (l *Link) Disconnect() (reconnect func()) {
	l.withLock(func() { l.disconnected = true })
	return func() { l.withLock(func() { l.disconnected = false }) }
}

func (l *Link) withLock(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// Send sends one request about a lease over the link. It is for verbs that need several requests.
func (l *Link) Send(ctx context.Context, op string, lease backend.Lease, request func() error) error {
	_, err := l.roundTrip(ctx, backendtest.Call{Verb: op, Lease: lease}, func(context.Context, backend.Lease) (backend.Lease, error) {
		return backend.Lease{}, request()
	})
	return err
}

// CutOff delivers the given number of answers to the client and withholds all later answers, as if
// the client had died. The request whose answer is the first to be withheld still reaches the
// backend. The returned function reports whether an answer was withheld.
func (l *Link) CutOff(answers int) (cut func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.answersLeft = answers
	return l.isCutOff
}

func (l *Link) isCutOff() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.wasCutOff
}

// admitAnswer reports whether an answer reaches the client.
func (l *Link) admitAnswer() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.answersLeft == 0 {
		l.wasCutOff = true
		return false
	}
	l.answersLeft--
	return true
}

// holdIfDelayed holds the request back if Delay has asked for that, and reports whether it did.
func (l *Link) holdIfDelayed(lease backend.Lease, call backendtest.Grant) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.delayNextRequest[lease.Owner]
	if p == nil {
		return false
	}
	delete(l.delayNextRequest, lease.Owner)
	p.holdCall(lease, call)
	return true
}

// holdCall makes the call in the background, once p.sent is closed.
func (p *heldRequest) holdCall(lease backend.Lease, call backendtest.Grant) {
	p.caught = true
	go func() {
		defer close(p.arrived)
		<-p.sent
		_, _ = call(context.Background(), lease)
	}()
}

// breaksConnection reports whether this request's connection breaks, because the link is
// disconnected or a DelayAfter is due. For a DelayAfter, it also keeps the request for later
// delivery.
func (l *Link) breaksConnection(lease backend.Lease, call backendtest.Grant) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.disconnected || !l.requestDelay.isDue() {
		return l.disconnected
	}
	l.requestDelay.holdCall(lease, call)
	return true
}

// Hold keeps requests back until deliver is called.
func (l *Link) Hold() (deliver func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	open := make(chan struct{})
	l.gate = open
	return sync.OnceFunc(func() { close(open) })
}

// roundTrip sends a request, which reaches the backend after the same owner's previous request. It
// waits for the reply, or until ctx ends.
func (l *Link) roundTrip(ctx context.Context, c backendtest.Call, call backendtest.Grant) (got backend.Lease, err error) {
	op, lease := c.Verb, c.Lease
	if err := lease.Validate(); err != nil {
		return backend.Lease{}, err
	}
	if ctx.Err() != nil {
		return backend.Lease{}, callError(op, lease, ctx.Err())
	}
	if l.breaksConnection(lease, call) {
		// Wait before failing, since package memory assumes that no caller retries a request within
		// a millisecond.
		time.Sleep(time.Millisecond)
		return backend.Lease{}, callError(op, lease, backend.Unavailable(ErrConnection))
	}
	if l.isCutOff() || l.holdIfDelayed(lease, call) {
		<-ctx.Done()
		return backend.Lease{}, callError(op, lease, ctx.Err())
	}
	var reply struct {
		got backend.Lease
		err error
	}
	ended := make(chan struct{})
	l.mu.Lock()
	last, open := l.lastCallDone[lease.Owner], l.gate
	l.lastCallDone[lease.Owner] = ended
	l.mu.Unlock()
	go func() {
		defer close(ended)
		if last != nil {
			<-last
		}
		<-open
		reply.got, reply.err = call(context.WithoutCancel(ctx), lease)
		if l.dropsReply(lease.Owner) {
			reply.got, reply.err = backend.Lease{}, callError(op, lease, ErrReply)
		}
		var slow time.Duration
		l.withLock(func() { slow = l.replyDelay })
		time.Sleep(slow)
	}()
	select {
	case <-ended:
		if l.admitAnswer() {
			return reply.got, reply.err
		}
		<-ctx.Done()
	case <-ctx.Done():
	}
	return backend.Lease{}, callError(op, lease, ctx.Err())
}

func (l *Link) dropsReply(owner string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost, ok := l.loseNextReply[owner]
	if ok {
		delete(l.loseNextReply, owner)
		lost.Store(true)
		return true
	}
	if l.replyLoss.isDue() {
		l.replyLoss.caught = true
		return true
	}
	for _, t := range []*countdownFault{l.replyLoss, l.requestDelay} {
		if t != nil {
			t.answers--
		}
	}
	return false
}

func callError(op string, l backend.Lease, err error) error {
	return &backend.Error{Op: op, Key: l.Key, Err: err}
}

// Waiting is a link to a backend that is a Waiter.
type Waiting struct{ *Link }

// Wait calls Wait on the backend. If ctx ends while the request is held back, the request never
// arrives.
func (w Waiting) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	w.mu.Lock()
	open, disconnected := w.gate, w.disconnected
	w.mu.Unlock()
	if disconnected {
		return backend.Lease{}, callError("wait", want, backend.Unavailable(ErrConnection))
	}
	select {
	case <-open:
	case <-ctx.Done():
		return backend.Lease{}, callError("wait", want, ctx.Err())
	}
	got, err := w.Inner.(backend.Waiter).Wait(ctx, want)
	if err == nil && w.dropsReply(want.Owner) {
		return backend.Lease{}, callError("wait", want, ErrReply)
	}
	return got, err
}
