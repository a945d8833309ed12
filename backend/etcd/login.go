package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// login is one attempt to replace an expired auth token.
type login struct {
	begun atomic.Bool
	done  chan struct{}

	// err is the result of the request that triggered this login. It is set before done is closed.
	err error
}

func newLogin() *login { return &login{done: make(chan struct{})} }

// maxLogins limits how often a request waits for another request to log in.
const maxLogins = 3

// loginConn wraps the gRPC channel of a client that has a password. It lets only one request log in
// again when the auth token has expired. Without it, etcd's client would log in once for each
// refused request. Each login costs a bcrypt hash, and hundreds of those take longer than a lease's
// term.
type loginConn struct {
	grpc.ClientConnInterface
	nextLogin *atomic.Pointer[login]
}

// Invoke sends a request, and makes sure that concurrent requests whose auth token is refused cause
// only one login. The first such request lets etcd's client log in. Each of the others is cancelled
// before the client can log in for it, and is sent again after the first login.
func (c loginConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	for range maxLogins {
		l := c.nextLogin.Load()
		var leads, follows bool
		call, cancel := context.WithCancel(ctx)
		err := c.ClientConnInterface.Invoke(call, method, req, reply, append(opts, grpc.OnFinish(func(err error) {
			if leads || !needsLogin(err) {
				return
			}
			leads = !l.begun.Swap(true)
			if !leads {
				follows = true
				cancel()
			}
		}))...)
		cancel()
		if leads {
			l.err = err
			c.nextLogin.Store(newLogin())
			close(l.done)
		}
		if !follows {
			return err
		}
		select {
		case <-l.done:
		case <-ctx.Done():
			return ctx.Err()
		}
		if errors.Is(l.err, rpctypes.ErrAuthFailed) {
			return l.err
		}
	}
	return rpctypes.ErrGRPCInvalidAuthToken
}

// needsLogin reports whether etcd's client logs in after err.
func needsLogin(err error) bool {
	return slices.Contains([]error{rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrUserEmpty}, rpctypes.Error(err))
}

// fixedTokenError returns a permanent error if err says that the client's configured auth token was
// refused, since no login replaces that token. Otherwise it returns nil.
func fixedTokenError(token string, err error) error {
	const advice = "%w; set a valid clientv3.Config.Token, or Username and Password instead"
	isJWT := strings.Count(token, ".") == 2
	switch {
	case token != "" && errors.Is(err, rpctypes.ErrInvalidAuthToken):
		return fmt.Errorf(advice, rpctypes.ErrInvalidAuthToken)
	case isJWT && errors.Is(err, rpctypes.ErrAuthOldRevision): // only a JWT carries its revision
		return fmt.Errorf(advice, rpctypes.ErrAuthOldRevision)
	}
	return nil
}
