package redsync

import (
	"errors"
	"fmt"
)

// The errors have the same texts as in the original library, since programs and alerts match them.
var (
	// ErrFailed says that the context of a Lock ended before the last try, or that the servers
	// granted the lock so late that it had already expired.
	ErrFailed = errors.New("redsync: failed to acquire lock")

	// ErrExtendFailed says that an Extend took so long that the new expiry is over too.
	ErrExtendFailed = errors.New("redsync: failed to extend lock")

	// ErrLockAlreadyExpired says that an Unlock found the key free. It is always wrapped: use
	// errors.Is.
	ErrLockAlreadyExpired = errors.New("redsync: failed to unlock, lock was already expired")
)

// ErrTaken says that a majority of the servers have refused. Calls return a pointer to it.
type ErrTaken struct {
	Nodes []int // the servers that refused, as indexes into the arguments of New
}

func (e ErrTaken) Error() string { return fmt.Sprint("lock already taken, locked nodes: ", e.Nodes) }

// ErrNodeTaken reports that one server refused the request. It is used only if the servers that
// refused are not a majority. The errors that calls return wrap a *ErrNodeTaken.
type ErrNodeTaken struct {
	Node int
}

func (e ErrNodeTaken) Error() string { return fmt.Sprintf("node #%d: lock already taken", e.Node) }

// RedisError is the failure of one server. With [On] or [Renewing], the session's errors are
// reported as those of node 0. The errors that calls return wrap a *RedisError.
type RedisError struct {
	Node int
	Err  error
}

func (e RedisError) Error() string { return fmt.Sprintf("node #%d: %v", e.Node, e.Err) }
func (e RedisError) Unwrap() error { return e.Err }
