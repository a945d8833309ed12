package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distmutex/distmutex/backend"
)

var (
	errNoToken            = errors.New("no token is left")
	errEntryKeepsChanging = backend.Unavailable(errors.New("the lock's entry changed or expired during each of several tries"))
	errStaleMember        = backend.Unavailable(errors.New("a member answered that has missed an election"))

	// errNoKeepAlive means that keep-alives don't work at present. The caller then renews by moving
	// the entry to a new etcd lease.
	errNoKeepAlive = errors.New("the endpoint answers no single keep-alive")

	errClosed = backend.ClientClosed(errors.New("the etcd client is closed"))
)

// classifyError marks the error of a request as ErrUnavailable or ErrFull where that applies. It
// converts etcd's own errors to the values that package rpctypes defines.
func classifyError(err error) error {
	if err == nil {
		return nil
	}
	known := rpctypes.Error(err)
	switch known {
	case rpctypes.ErrNoSpace:
		return fmt.Errorf("%w: %w; compact, defragment, and disarm the alarm", backend.ErrFull, known)
	case rpctypes.ErrPermissionDenied:
		return fmt.Errorf("%w; the user needs readwrite on the prefix", known)
	case rpctypes.ErrUserEmpty:
		return fmt.Errorf("%w; set the client's Username and Password", known)
	case rpctypes.ErrTooManyRequests, rpctypes.ErrNotLeader,
		// These two errors are temporary, since the next request gets a new auth token.
		// fixedTokenError handles a configured token, which is never replaced.
		rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision:
		return backend.Unavailable(known)
	}
	s, _ := status.FromError(err)
	code := s.Code()
	if e, ok := errors.AsType[rpctypes.EtcdError](known); ok { // a failed login has no status
		code = e.Code()
	}
	switch {
	case code == codes.Unavailable && isTLSFailure(s.Message()):
		return err
	case code == codes.Unavailable, code == codes.DeadlineExceeded, code == codes.Canceled,
		code == codes.Internal && isBrokenStream(s.Message()),
		errors.Is(err, io.EOF), temporaryErrorTexts[s.Message()]:
		return backend.Unavailable(known)
	}
	return known
}

// temporaryErrorTexts has the texts of errors that are temporary, although no gRPC code says so.
var temporaryErrorTexts = map[string]bool{
	rpctypes.ErrorDesc(rpctypes.ErrGRPCNotSupportedForLearner): true,

	"raft proposal dropped":          true,
	"raft: stopped":                  true,
	"not a primary lessor":           true,
	context.Canceled.Error():         true,
	context.DeadlineExceeded.Error(): true,
}

// isTLSFailure recognizes a failed handshake, which gRPC reports only as text.
func isTLSFailure(message string) bool {
	return strings.Contains(message, "x509: ") || strings.Contains(message, "tls: ")
}

// addHandshakeAdvice adds a likely reason to err if the connection ended during its handshake. It
// adds nothing if any member has answered before. Even with the advice, the error counts as an
// outage and not as a wrong configuration, since a proxy that can't reach any member ends
// connections in the same way.
func (c *cluster) addHandshakeAdvice(err error) error {
	switch text := err.Error(); {
	case c.roundTrip.Load() > 0:
		return err
	case strings.Contains(text, "looked like an HTTP/1.1 header"):
		return fmt.Errorf("%w; check that the endpoint is etcd's port for clients", err)
	case strings.Contains(text, "error reading server preface"):
		return fmt.Errorf("%w; if etcd needs TLS, turn TLS on in the client", err)
	case strings.Contains(text, "authentication handshake failed"):
		return fmt.Errorf("%w; if etcd does not speak TLS, turn TLS off in the client", err)
	}
	return err
}

// isBrokenStream reports whether an error message means that a request was cut short, for example
// by a proxy that has lost its etcd member. The status code can't tell, since gRPC uses the same
// code for a message that can't be decoded.
func isBrokenStream(message string) bool {
	return strings.Contains(message, "RST_STREAM") || strings.Contains(message, "without sending trailers") ||
		strings.Contains(message, io.ErrUnexpectedEOF.Error())
}

// mayStillArrive reports whether a request that failed with err can take effect later.
func mayStillArrive(err error) bool {
	answers := []error{rpctypes.ErrNoSpace, rpctypes.ErrLeaseNotFound, rpctypes.ErrPermissionDenied, rpctypes.ErrAuthFailed, rpctypes.ErrUserEmpty}
	return err != nil && !slices.ContainsFunc(answers, func(answer error) bool { return errors.Is(err, answer) })
}

// isPermanentError reports whether a request has failed for a reason that won't go away by itself.
func isPermanentError(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && !errors.Is(err, backend.ErrUnavailable)
}

func isLeaseGone(err error) bool { return errors.Is(err, rpctypes.ErrLeaseNotFound) }
