// Package backendtest has a test double that sits in front of a real backend. A test can look at
// each call, and lose, delay or answer it.
package backendtest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
)

// The verbs of a Call.
const (
	Acquire = "acquire"
	Wait    = "wait"
	Renew   = "renew"
	Release = "release"
	Park    = "park"
)

// Call is one call of a Double.
type Call struct {
	Verb  string
	Lease backend.Lease // the lease as the caller passed it
	At    time.Time     // when the call came

	For time.Duration  // the duration argument of Park
	By  backend.Holder // the holder argument of Park
}

// To performs the call on b.
func (c Call) To(ctx context.Context, b backend.Backend) (backend.Lease, error) {
	switch c.Verb {
	case Acquire:
		return b.Acquire(ctx, c.Lease)
	case Wait:
		return b.(backend.Waiter).Wait(ctx, c.Lease)
	case Renew:
		return backend.Lease{}, b.Renew(ctx, c.Lease)
	case Park:
		return backend.Lease{}, backend.Resolve(b).Park(ctx, c.Lease, c.For, c.By)
	default:
		return backend.Lease{}, b.Release(ctx, c.Lease)
	}
}

// Grant answers a call of Acquire or Wait. Answer answers a call of Renew or Release.
type (
	Grant  func(ctx context.Context, want backend.Lease) (backend.Lease, error)
	Answer func(ctx context.Context, held backend.Lease) error
)

// CallHook runs before or after a call. If it returns an error, the caller gets that error.
type CallHook func(ctx context.Context, c Call) error

// Interceptor wraps calls of every verb. It passes the call to next, and returns the answer. It may
// change the call or the answer, and may call next late or never. For Renew and Release, only the
// error counts.
type Interceptor func(ctx context.Context, c Call, next Grant) (backend.Lease, error)

// Double logs each call, and passes it on to Inner unless a hook says otherwise. The hooks can be
// changed while calls are made; nil removes a hook.
//
// A Double hides the optional interfaces of Inner. Wrap it in Waiting to offer Wait, in Parking for
// Park, in Layer for Unwrap, and in Full for everything.
type Double struct {
	Inner     backend.Backend
	intercept Interceptor

	mu                 sync.Mutex
	calls              []Call
	onRequest, onReply CallHook
	answers            map[string]Grant // the hooks that answer instead of Inner, by verb
}

// New returns a Double of b.
func New(b backend.Backend) *Double {
	return Through(b, func(ctx context.Context, c Call, next Grant) (backend.Lease, error) { return next(ctx, c.Lease) })
}

// Through returns a Double of b whose calls pass through intercept, between the OnRequest and
// OnReply hooks.
func Through(b backend.Backend, intercept Interceptor) *Double {
	return &Double{Inner: b, intercept: intercept, answers: make(map[string]Grant)}
}

// Tokenless returns a Double of b whose answers have no Token.
func Tokenless(b backend.Backend) *Double {
	return Through(b, func(ctx context.Context, c Call, next Grant) (backend.Lease, error) {
		got, err := next(ctx, c.Lease)
		got.Token = 0
		return got, err
	})
}

// OnRequest sets a hook that runs before each call is passed on. If f returns an error, the caller
// gets that error, and the call never reaches Inner.
func (d *Double) OnRequest(f CallHook) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onRequest = f
}

// OnReply sets a hook that runs after each call has been answered. If f returns an error, the
// caller gets that error instead of the answer.
func (d *Double) OnReply(f CallHook) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onReply = f
}

// OnAcquire has f answer calls of Acquire in place of Inner.
func (d *Double) OnAcquire(f Grant) { d.setAnswer(Acquire, f) }

// OnWait has f answer calls of Wait in place of Inner.
func (d *Double) OnWait(f Grant) { d.setAnswer(Wait, f) }

// OnRenew has f answer calls of Renew in place of Inner.
func (d *Double) OnRenew(f Answer) { d.setAnswer(Renew, f.asGrant()) }

// OnRelease has f answer calls of Release in place of Inner.
func (d *Double) OnRelease(f Answer) { d.setAnswer(Release, f.asGrant()) }

// OnPark has f answer calls of Park in place of Inner.
func (d *Double) OnPark(f Answer) { d.setAnswer(Park, f.asGrant()) }

func (d *Double) setAnswer(verb string, f Grant) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answers[verb] = f
}

// asGrant converts f to a Grant that returns the zero Lease.
func (f Answer) asGrant() Grant {
	if f == nil {
		return nil
	}
	return func(ctx context.Context, l backend.Lease) (backend.Lease, error) { return backend.Lease{}, f(ctx, l) }
}

// Calls returns the logged calls of the given verbs, oldest first. Without verbs it returns all
// calls.
func (d *Double) Calls(verbs ...string) []Call {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := slices.Clone(d.calls)
	if len(verbs) == 0 {
		return all
	}
	return slices.DeleteFunc(all, func(c Call) bool { return !slices.Contains(verbs, c.Verb) })
}

// Verbs returns the verbs of all calls so far.
func (d *Double) Verbs() []string {
	var all []string
	for _, c := range d.Calls() {
		all = append(all, c.Verb)
	}
	return all
}

// Forget empties the log.
func (d *Double) Forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls = nil
}

// Acquire implements backend.Backend.
func (d *Double) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return d.call(ctx, Call{Verb: Acquire, Lease: want})
}

// Renew implements backend.Backend.
func (d *Double) Renew(ctx context.Context, held backend.Lease) error {
	_, err := d.call(ctx, Call{Verb: Renew, Lease: held})
	return err
}

// Release implements backend.Backend.
func (d *Double) Release(ctx context.Context, held backend.Lease) error {
	_, err := d.call(ctx, Call{Verb: Release, Lease: held})
	return err
}

// Waiting is a Double that offers Wait.
type Waiting struct{ *Double }

// WithWait returns a Double of b whose Wait is answered by f.
func WithWait(b backend.Backend, f Grant) Waiting {
	d := New(b)
	d.OnWait(f)
	return Waiting{d}
}

// Wait implements backend.Waiter. Without a hook, Inner has to be a backend.Waiter.
func (w Waiting) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return w.call(ctx, Call{Verb: Wait, Lease: want})
}

// Parking is a Double that offers Park.
type Parking struct{ *Double }

// Park implements backend.Parker. It fails as unsupported unless OnPark has set a hook or Inner
// supports Park.
func (p Parking) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	_, err := p.call(ctx, Call{Verb: Park, Lease: held, For: d, By: by})
	return err
}

// Full is a Double that offers every optional interface. Wait and Park go through the hooks and are
// logged; Inspect, Describe, Revoke, Transfer and List go straight to Inner.
type Full struct {
	_ bypass.Safe
	*Double
	Waiting
	Parking
	stackMethods
}

// stackMethods embeds a Stack one level deeper, so that in Full the Double's methods take
// precedence.
type stackMethods struct{ *backend.Stack }

// Batches returns false, since a batched call would bypass the Double's hooks.
func (Full) Batches(backend.Backend) bool { return false }

// WithAll returns d with every optional interface.
func WithAll(d *Double) Full {
	return Full{Double: d, Waiting: Waiting{d}, Parking: Parking{d}, stackMethods: stackMethods{backend.Resolve(d.Inner)}}
}

// Layer is a Double with Unwrap, so backend.As finds the optional interfaces of Inner. Calls of
// those interfaces skip the hooks and are not logged.
type Layer struct{ *Double }

// Unwrap returns Inner.
func (l Layer) Unwrap() backend.Backend { return l.Inner }

// call logs c, runs the hooks and the interceptor, and returns the answer.
func (d *Double) call(ctx context.Context, c Call) (backend.Lease, error) {
	c.At = time.Now()
	d.mu.Lock()
	d.calls = append(d.calls, c)
	request, reply, answer := d.onRequest, d.onReply, d.answers[c.Verb]
	d.mu.Unlock()
	if answer == nil {
		answer = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			return Call{Verb: c.Verb, Lease: l, For: c.For, By: c.By}.To(ctx, d.Inner)
		}
	}
	if request != nil {
		if err := request(ctx, c); err != nil {
			return backend.Lease{}, err
		}
	}
	got, err := d.intercept(ctx, c, answer)
	if reply != nil {
		if lost := reply(ctx, c); lost != nil {
			return backend.Lease{}, lost
		}
	}
	return got, err
}
