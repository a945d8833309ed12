// Package backend is the contract between distmutex and a lock server. It has three
// verbs: a lease is acquired, renewed and released. ErrHeld and ErrLost are definite
// answers; any other error means that the outcome is unknown. If the cause is likely
// to pass by itself, the error is marked as ErrUnavailable.
//
// This page is the whole contract. To write a backend, implement [Backend],
// begin each verb with [Lease.Validate], and run package conformance on it. To
// layer something over backends, write a [Middleware].
package backend

import (
	"context"
	"time"
)

// Token orders the holds of one key: if one hold was granted before another was
// asked for, its token is smaller, and no two holds share one. Gaps are normal.
// Zero means not fenced; the largest is MaxToken.
//
// A resource that refuses a token smaller than the largest it has seen is safe
// from a holder that was paused past its lease (M. Kleppmann, "How to do
// distributed locking", 2016).
type Token int64

// Lease is one attempt to hold a key, and the hold that comes of it.
type Lease struct {
	// Key names what is locked: 1 to MaxKey bytes without NUL.
	Key string

	// Owner is a secret text that is unique to one attempt, and is used with one
	// Backend only: any bytes, at least one, valid UTF-8 or not. By it a server
	// recognizes an Acquire that is repeated, and releases nobody else's lease.
	// Whoever knows it can release the lease, so it is kept out of logs, spans and
	// errors.
	Owner string

	// TTL is the term: the one asked for, and in what Acquire and Wait return
	// the one granted, which may be shorter. A server may free the key after
	// the end of the term, never before. Whole milliseconds, MinTTL to MaxTTL.
	TTL time.Duration

	// Token is the grant's token. In a call of Acquire it is a floor: the
	// grant has at least this token, whether the key was free or the owner's.
	Token Token

	// First is set by Acquire: no hold before had any of the tokens from First
	// to Token, and all of them belong to this lease. Zero means Token alone.
	//
	// It is for a holder that raises its token and wants to use those in
	// between too. Its lease being valid does not prove that nobody else had
	// the key meanwhile, since a key can be deleted by hand. In a call it says
	// nothing.
	First Token

	// Start is the local time from which the term counts. Whoever makes an
	// attempt sets it once, just before the first message: repeating the call
	// does not move it, and so does not prolong validity. Only the Acquire that
	// follows a hint from Wait has a new one. Zero means the moment of the call.
	//
	// In a call of Renew, Start is when this renewal began; in a call of
	// Release, that of the last grant or renewal. Backends whose tokens follow
	// the time take its wall clock reading as a hint.
	Start time.Time

	// Ticket is a caller's place in line, kept over all of its attempts. What
	// it means is up to the backend. Empty: no place yet, or none wanted.
	Ticket string
}

// Backend grants leases. Its methods may be called at the same time, but not for
// the same Owner: there the next call begins when the last has returned.
//
// Each method returns when ctx ends, or some milliseconds later, with an error
// that wraps ctx.Err(), whatever the network does; its outcome is then unknown.
// What is still on its way takes effect before any later call for the same
// Owner, or never.
//
// Sending the same call twice (a lost reply, a client's own retry) has the
// effect and the answer of sending it once.
type Backend interface {
	// Acquire makes one attempt and never waits for a holder. It returns want
	// with the TTL and the Token of the grant.
	//
	// A key that want.Owner holds already is granted too: its term starts anew
	// and is never shortened, and its token changes only if want.Token is
	// larger. Every floor up to MaxToken is reached; where there are no tokens, a
	// floor is an *InvalidError, and nothing is granted.
	//
	// ErrHeld is definite: another holds the key, and nothing of want.Owner
	// stays behind but the place in line of want.Ticket. The owner is spent:
	// while something of it is still on its way and has to be undone, every
	// Acquire with it is ErrHeld and every Renew ErrLost. Beside ErrHeld the
	// lease may tell of the holder: its token, and what is left of its term.
	//
	// After any other error the caller repeats the same call or calls Release.
	// Once it has called Release, it never acquires with that Owner again, and
	// the backend refuses or undoes an Acquire that was sent before and arrives
	// later.
	Acquire(ctx context.Context, want Lease) (Lease, error)

	// Renew starts the term of a held lease anew, counted from before the call,
	// and asserts its token again, so that later grants stay above it. It
	// grants all of held.TTL, whatever the term was before, or fails.
	//
	// ErrLost is definite: the lease is not this owner's any more. A key that
	// has gone is never created again.
	Renew(ctx context.Context, held Lease) error

	// Release gives a lease up, atomically and only while it is this owner's.
	// It is also legal for a lease that was asked for and never granted (its
	// Token is zero): whatever may have been granted is undone, and any place
	// in line is given up.
	//
	// If the key is free, Release returns nil until the end of held's term, since
	// an earlier Release must have freed it, and ErrLost after that. If the key is
	// another's, it returns ErrLost, even if an earlier Release did free it: nobody
	// can tell. With a zero Token it returns nil instead: nothing was lost.
	Release(ctx context.Context, held Lease) error
}

// Waiter is an optional interface of a Backend, for waiting without polling.
type Waiter interface {
	// Wait returns when an Acquire of want has a chance. This is only a hint, on
	// which neither correctness nor progress depends: it may come for no reason,
	// and where it could get lost, Wait also returns after a time of its own
	// choosing.
	//
	// If the lease returned has a TTL, the key is granted, as by Acquire; Start,
	// if set, is the moment of the grant and may be later than want's. If not,
	// Ticket is the caller's place in line, for its next calls, and the Acquire
	// that follows has the same Owner.
	//
	// A hint with a Key says that the caller stood in a line. A Key beside an error
	// says that another was seen to hold it.
	//
	// A caller that gives up owes a Release of want, after an error too.
	Wait(ctx context.Context, want Lease) (Lease, error)
}

// Middleware is a layer over a Backend. The Backend it returns has a method
// Unwrap() Backend, by which As finds what is below.
//
// As also finds an inner Waiter, whose grants then bypass the layer. So a layer
// that changes keys, owners or tokens has to offer Wait itself. It offers Inspector,
// Describer and Revoker itself too, or not at all: see Inspect.
type Middleware func(Backend) Backend

// Wrap puts layers over b; the first is outermost.
func Wrap(b Backend, ms ...Middleware) Backend {
	for i := len(ms) - 1; i >= 0; i-- {
		b = ms[i](b)
	}
	return b
}

// As finds the outermost T among b and what it wraps.
func As[T any](b Backend) (T, bool) {
	for b != nil {
		if t, ok := b.(T); ok {
			return t, true
		}
		w, ok := b.(interface{ Unwrap() Backend })
		if !ok {
			break
		}
		b = w.Unwrap()
	}
	var none T
	return none, false
}
