package backend

import (
	"errors"
	"math"
	"slices"
	"time"
)

// ErrUnavailable marks an error that is probably temporary: a server is starting, failing over,
// unreachable or overloaded. Lock keeps retrying only after such errors. So an error that somebody
// has to fix, such as a wrong password, must not wrap ErrUnavailable. [WrapError] and [Unavailable]
// do the wrapping.
//
// A [QuorumError] matches ErrUnavailable if the nodes that answered and the unavailable nodes
// together form a majority.
//
// The outcome of the call is unknown, as after any error that is not definite, unless the call is
// [Unsent].
var ErrUnavailable = errors.New("unavailable")

// ErrFull marks an error of a server that refuses writes because it is out of memory or can't write
// to its disk. That may be temporary, but often somebody has to act. So Lock returns such an error
// at once, while a candidate in Lead reports it and goes on trying.
var ErrFull = errors.New("the server is full")

// ErrClientClosed marks the error of a call that failed because the program has closed the backend,
// or the client connection that the backend uses. No later call can succeed, so retry.Middleware
// does not retry the call, and a closing session immediately stops trying to release its leases.
// [ClientClosed] wraps an error so that it matches.
//
// A [QuorumError] matches ErrClientClosed if so many nodes are closed that the others can't form a
// majority.
//
// The outcome of the call is unknown, unless the call is [Unsent].
var ErrClientClosed = errors.New("the client is closed")

// ClientClosed marks err as [ErrClientClosed], and keeps its text. It returns nil for nil.
func ClientClosed(err error) error {
	if err == nil {
		return nil
	}
	return &closedError{err}
}

type closedError struct{ error }

func (e *closedError) Unwrap() error        { return e.error }
func (e *closedError) Is(target error) bool { return target == ErrClientClosed }

// Unsent reports whether err says that no server has received the call or ever will, so that there
// is nothing to release. See Error.Unsent. For a quorum, that has to be true of each node.
//
// A layer that repeats calls must not report a call as unsent if any attempt may have been sent. It
// wraps the error with [Repeated], as retry.Middleware does.
func Unsent(err error) bool {
	if SentAgain(err) {
		return false
	}
	if q, ok := errors.AsType[*QuorumError](err); ok {
		return !slices.ContainsFunc(q.Nodes, func(err error) bool { return !errors.Is(err, ErrHeld) && !Unsent(err) })
	}
	var e *Error
	return errors.As(err, &e) && e.Unsent
}

// UnavailableFor returns the minimum duration of the outage that an ErrUnavailable reports:
// Error.For, or for a quorum the time until a majority can succeed. It returns zero if that is
// unknown.
func UnavailableFor(err error) time.Duration {
	if q, ok := errors.AsType[*QuorumError](err); ok {
		return q.unavailableFor()
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.For
	}
	return 0
}

const forever time.Duration = math.MaxInt64

// unavailableFor returns the minimum time until enough nodes are available for the call to succeed,
// or forever if waiting won't help.
func (e *QuorumError) unavailableFor() time.Duration {
	if e.Need < 1 || e.Need > len(e.Nodes) {
		return forever
	}
	all := make([]time.Duration, len(e.Nodes))
	for i, err := range e.Nodes {
		switch {
		case err == nil, errors.Is(err, ErrHeld), errors.Is(err, ErrLost):
		case errors.Is(err, ErrUnavailable):
			all[i] = UnavailableFor(err)
		default:
			all[i] = forever
		}
	}
	slices.Sort(all)
	return all[e.Need-1]
}

// Is reports whether target is ErrUnavailable or ErrClientClosed, and applies to the quorum as a
// whole rather than to a single node.
func (e *QuorumError) Is(target error) bool {
	if target == ErrClientClosed {
		return e.isClosed()
	}
	return target == ErrUnavailable && e.Verdict == nil && e.unavailableFor() < forever
}

// isClosed reports whether so many nodes are closed that the rest can't form a majority.
func (e *QuorumError) isClosed() bool {
	closed := 0
	for _, err := range e.Nodes {
		if errors.Is(err, ErrClientClosed) {
			closed++
		}
	}
	return closed > 0 && len(e.Nodes)-closed < e.Need
}
