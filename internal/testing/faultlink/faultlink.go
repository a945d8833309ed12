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

// ErrReply is what a call gets whose reply was lost.
var ErrReply = errors.New("the reply was lost")

// ErrConnection is what a call gets whose connection broke before the request arrived. The call's
// error is backend.ErrUnavailable too.
var ErrConnection = errors.New("the connection broke")

// Link is the network between one client and a backend. Its calls return when their contexts end. A
// request in flight still arrives, before the same owner's later requests.
type Link struct {
	*backendtest.Double

	mu    sync.Mutex
	last  map[string]<-chan struct{} // by owner, closed when its last call has ended
	lose  map[string]*atomic.Bool    // by owner, set when the reply is lost
	delay map[string]*parcel         // by owner, a request that is to be late
	open  chan struct{}              // closed: nothing is held back
	pass  int                        // answers until the client is cut off; negative: it never is
	cut   bool                       // it was

	loss         *trap // of LoseReplyAfter
	late         *trap // of DelayAfter
	slow         time.Duration
	disconnected bool
}

// trap is a fault that hits any owner's call, once the client has had a number of answers.
type trap struct {
	answers int
	parcel  // there says that it has hit
}

// due reports whether a trap, which may be nil, hits now.
func (t *trap) due() bool { return t != nil && t.answers <= 0 && !t.there }

// parcel is a request that is kept back until sent is closed.
type parcel struct {
	sent, arrived chan struct{}
	there         bool // there is one
}

var (
	_ backend.Backend = (*Link)(nil)
	_ backend.Waiter  = Waiting{}
)

// New is a link to a backend.
func New(to backend.Backend) *Link {
	l := &Link{last: make(map[string]<-chan struct{}), lose: make(map[string]*atomic.Bool),
		delay: make(map[string]*parcel), open: make(chan struct{}), pass: -1}
	close(l.open)
	l.Double = backendtest.Through(to, l.carry)
	return l
}

// LoseReply loses the reply to the owner's next request, which is carried out. Lost
// says whether that has happened.
func (l *Link) LoseReply(owner string) (lost func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lose[owner] = new(atomic.Bool)
	return l.lose[owner].Load
}

// Delay keeps the owner's next request back, and lets later ones pass it. Deliver has
// it arrive, and says whether there was one.
func (l *Link) Delay(owner string) (deliver func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &parcel{sent: make(chan struct{}), arrived: make(chan struct{})}
	l.delay[owner] = p
	return sync.OnceValue(func() bool {
		l.mu.Lock()
		delete(l.delay, owner) // if it has not come by now
		there := p.there
		l.mu.Unlock()
		close(p.sent)
		if there {
			<-p.arrived
		}
		return there
	})
}

// LoseReplyAfter lets that many more answers pass, and loses the next. Lost ends the fault, and
// reports whether it has hit.
func (l *Link) LoseReplyAfter(answers int) (lost func() bool) {
	t := &trap{answers: answers}
	l.set(func() { l.loss = t })
	return sync.OnceValue(func() (hit bool) {
		l.set(func() { l.loss, hit = nil, t.there })
		return hit
	})
}

// DelayAfter lets that many more answers pass, and keeps the next request back. Its call fails with
// ErrConnection. Deliver ends the fault, lets the request arrive, and reports whether there was one.
func (l *Link) DelayAfter(answers int) (deliver func() bool) {
	t := &trap{answers, parcel{sent: make(chan struct{}), arrived: make(chan struct{})}}
	l.set(func() { l.late = t })
	return sync.OnceValue(func() (hit bool) {
		l.set(func() { l.late, hit = nil, t.there })
		close(t.sent)
		if hit {
			<-t.arrived
		}
		return hit
	})
}

// Slow delays each answer until restore is called.
func (l *Link) Slow(by time.Duration) (restore func()) {
	l.set(func() { l.slow = by })
	return func() { l.set(func() { l.slow = 0 }) }
}

// Disconnect fails each call with ErrConnection until reconnect is called.
func (l *Link) Disconnect() (reconnect func()) {
	l.set(func() { l.disconnected = true })
	return func() { l.set(func() { l.disconnected = false }) }
}

func (l *Link) set(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// Send carries one request of a verb that needs several, for a lease.
func (l *Link) Send(ctx context.Context, op string, lease backend.Lease, request func() error) error {
	_, err := l.carry(ctx, backendtest.Call{Verb: op, Lease: lease}, func(context.Context, backend.Lease) (backend.Lease, error) {
		return backend.Lease{}, request()
	})
	return err
}

// CutOff has the client get that many more answers, and then none, as if it had gone.
// What it was asking then arrives. Cut says whether an answer was kept from it.
func (l *Link) CutOff(answers int) (cut func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pass = answers
	return l.gone
}

func (l *Link) gone() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cut
}

// hears reports whether an answer reaches the client.
func (l *Link) hears() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pass == 0 {
		l.cut = true
		return false
	}
	l.pass--
	return true
}

// delayed keeps a request back that is to be late, and says whether it is.
func (l *Link) delayed(lease backend.Lease, call backendtest.Grant) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.delay[lease.Owner]
	if p == nil {
		return false
	}
	delete(l.delay, lease.Owner)
	p.keep(lease, call)
	return true
}

// keep makes a call when the parcel is sent off.
func (p *parcel) keep(lease backend.Lease, call backendtest.Grant) {
	p.there = true
	go func() {
		defer close(p.arrived)
		<-p.sent
		_, _ = call(context.Background(), lease)
	}()
}

// breaks reports whether the connection of a request breaks, and keeps it back if it is to be late.
func (l *Link) breaks(lease backend.Lease, call backendtest.Grant) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.disconnected || !l.late.due() {
		return l.disconnected
	}
	l.late.keep(lease, call)
	return true
}

// Hold keeps requests back until deliver is called.
func (l *Link) Hold() (deliver func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	open := make(chan struct{})
	l.open = open
	return sync.OnceFunc(func() { close(open) })
}

// carry sends a request behind the owner's last one, and waits for its reply or
// the end of ctx.
func (l *Link) carry(ctx context.Context, c backendtest.Call, call backendtest.Grant) (got backend.Lease, err error) {
	op, lease := c.Verb, c.Lease
	if err := lease.Validate(); err != nil {
		return backend.Lease{}, err
	}
	if ctx.Err() != nil {
		return backend.Lease{}, fail(op, lease, ctx.Err())
	}
	if l.breaks(lease, call) {
		time.Sleep(time.Millisecond) // package memory assumes that no caller gives a request up sooner
		return backend.Lease{}, fail(op, lease, backend.Unavailable(ErrConnection))
	}
	if l.gone() || l.delayed(lease, call) {
		<-ctx.Done()
		return backend.Lease{}, fail(op, lease, ctx.Err())
	}
	var reply struct {
		got backend.Lease
		err error
	}
	ended := make(chan struct{})
	l.mu.Lock()
	last, open := l.last[lease.Owner], l.open
	l.last[lease.Owner] = ended
	l.mu.Unlock()
	go func() {
		defer close(ended)
		if last != nil {
			<-last
		}
		<-open
		reply.got, reply.err = call(context.WithoutCancel(ctx), lease)
		if l.loses(lease.Owner) {
			reply.got, reply.err = backend.Lease{}, fail(op, lease, ErrReply)
		}
		var slow time.Duration
		l.set(func() { slow = l.slow })
		time.Sleep(slow)
	}()
	select {
	case <-ended:
		if l.hears() {
			return reply.got, reply.err
		}
		<-ctx.Done()
	case <-ctx.Done():
	}
	return backend.Lease{}, fail(op, lease, ctx.Err())
}

func (l *Link) loses(owner string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost, ok := l.lose[owner]
	if ok {
		delete(l.lose, owner)
		lost.Store(true)
		return true
	}
	if l.loss.due() {
		l.loss.there = true
		return true
	}
	for _, t := range []*trap{l.loss, l.late} {
		if t != nil {
			t.answers--
		}
	}
	return false
}

func fail(op string, l backend.Lease, err error) error {
	return &backend.Error{Op: op, Key: l.Key, Err: err}
}

// Waiting is a link to a backend that is a Waiter.
type Waiting struct{ *Link }

// Wait waits at the other end. A Wait whose context ends before it arrives never
// does.
func (w Waiting) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	w.mu.Lock()
	open, disconnected := w.open, w.disconnected
	w.mu.Unlock()
	if disconnected {
		return backend.Lease{}, fail("wait", want, backend.Unavailable(ErrConnection))
	}
	select {
	case <-open:
	case <-ctx.Done():
		return backend.Lease{}, fail("wait", want, ctx.Err())
	}
	got, err := w.Inner.(backend.Waiter).Wait(ctx, want)
	if err == nil && w.loses(want.Owner) {
		return backend.Lease{}, fail("wait", want, ErrReply)
	}
	return got, err
}
