package backend

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/internal/sockerr"
)

// WrapError turns err into the error that the contract requires of a failed call: an [*Error] that
// names op, key and node. The node may be empty. WrapError returns nil and an [*InvalidError]
// unchanged. ErrHeld and ErrLost stay definite, and for other errors:
//
//   - If ctx has ended, the result wraps ctx.Err(), whatever the client library returned.
//   - If ctx has not ended, a context error comes from the client library's own time-out. The
//     result is ErrUnavailable, and hides the context error, which would look like the caller's
//     deadline.
//   - A connection that is refused, breaks or times out is ErrUnavailable. A refused TLS handshake
//     is not.
//
// Only the backend knows which of its server's errors are temporary. Mark those with [Unavailable]
// first. WrapError never sets Error.Unsent, since a call may have sent other requests before the
// one that failed.
func WrapError(ctx context.Context, op, key, node string, err error) error {
	if _, invalid := errors.AsType[*InvalidError](err); invalid || err == nil {
		return err
	}
	return &Error{Op: op, Key: key, Node: node, Err: classifyError(ctx, err)}
}

// Unavailable wraps err so that it matches [ErrUnavailable]. If err is nil or matches already, it
// is returned unchanged.
func Unavailable(err error) error {
	if err == nil || errors.Is(err, ErrUnavailable) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnavailable, err)
}

func classifyError(ctx context.Context, err error) error {
	ended := ctx.Err()
	if deadline, ok := ctx.Deadline(); ended == nil && ok && !time.Now().Before(deadline) {
		// The deadline has passed, although ctx does not report it yet. A socket with the same
		// deadline can time out first, so treat ctx as ended.
		ended = context.DeadlineExceeded
	}
	switch {
	case IsDefinite(err), ended != nil && errors.Is(err, ended):
		return err
	case ended != nil:
		return fmt.Errorf("%w: %w", ended, errmask.Context(err))
	case errmask.IsContext(err):
		return Unavailable(errmask.Context(err))
	case isConnectionError(err):
		return Unavailable(err)
	}
	return err
}

func isConnectionError(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		// Every OpError is a connection error, except for TLS alerts, which crypto/tls reports with
		// these two values of Op.
		return op.Op != "remote error" && op.Op != "local error"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok && sockerr.IsFailure(errno) {
		return true // go-redis strips the *net.OpError during its handshake
	}
	_, lookup := errors.AsType[*net.DNSError](err)
	return lookup || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, os.ErrDeadlineExceeded)
}

// ReleaseAnswer returns the answer of a Release that did not find the key held by held.Owner: nil
// or ErrLost, by the rules of [Backend]. Set taken if another owner has the key, or if the key is
// revoked.
func ReleaseAnswer(held Lease, taken bool) error {
	if held.Token != 0 && (taken || held.Ended(time.Now())) {
		return ErrLost
	}
	return nil
}

// Closer is an optional interface of a Backend that has goroutines or connections. The program
// that made the backend closes it, after its sessions: package mutex never does. Call [Close],
// which finds it below layers.
type Closer interface {
	// Close ends the backend's goroutines, and waits for them until ctx ends. It closes the
	// connections that the backend opened itself, and releases no lease. It may be called again.
	Close(ctx context.Context) error
}

// Close closes the outermost Closer among b and what it wraps. If there is none, it returns nil.
func Close(ctx context.Context, b Backend) error {
	if c, ok := As[Closer](b); ok {
		return c.Close(ctx)
	}
	return nil
}
