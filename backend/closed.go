package backend

import "errors"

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
