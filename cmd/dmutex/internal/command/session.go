package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/backends"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/explain"
	"github.com/distmutex/distmutex/mutex"
)

// closeTimeout is how long dmutex tries to release a lock before it exits. After that the lock
// expires.
const closeTimeout = 2 * time.Second

// session is a mutex.Session together with its backend.
type session struct {
	*mutex.Session
	backend backends.Backend
	config  backends.Config

	// minHoldCtx is cancelled if the session reports that the lock was lost before MinHold was
	// over. Only lockRequest.openSession sets it.
	minHoldCtx context.Context

	quarantine *quarantineWatch // sees attempts only if stderr is a terminal
}

func resolveConfig(f backends.Flags) (backends.Config, error) {
	warnOfMisspeltVariables()
	config, err := f.Resolve(printMessage)
	if err != nil {
		return config, &exitError{code: codeUsage, err: err}
	}
	return config, nil
}

// withPasswordHint adds the hint of backends.Config.PasswordHint to the message of an *exitError.
func withPasswordHint(config backends.Config, err error) error {
	if e, ok := errors.AsType[*exitError](err); ok && e.err != nil {
		if hint := config.PasswordHint(explain.Error(e.err)); hint != "" {
			e.err = fmt.Errorf("%w%s", e.err, hint)
		}
	}
	return err
}

// newSession returns a session that owns b. The error is an *exitError.
func newSession(ctx context.Context, config backends.Config, b backends.Backend, o *mutex.Options) (*session, error) {
	var store backend.Backend = b
	quarantine := new(quarantineWatch)
	if isTerminal(os.Stderr) {
		store = backend.Wrap(b, quarantine.layer())
	}
	s, err := mutex.NewSession(store, o)
	if err != nil {
		_ = b.Close(ctx)
		return nil, toExitError(err)
	}
	return &session{Session: s, backend: b, config: config, quarantine: quarantine}, nil
}

func (s *session) close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = s.Close(ctx)
	_ = s.backend.Close(ctx)
}

// withSession calls f with a session that has the default options, and returns an *exitError or
// nil.
func withSession(ctx context.Context, flags backends.Flags, f func(*session) error) error {
	return withOpenedSession(ctx, flags, func(c backends.Config) (backends.Backend, error) { return c.Open(ctx, slog.New(slog.DiscardHandler)) }, f)
}

// withReadOnlySession is like withSession, for a command that only inspects and lists. It creates
// nothing in the store.
func withReadOnlySession(ctx context.Context, flags backends.Flags, f func(*session) error) error {
	return withOpenedSession(ctx, flags, func(c backends.Config) (backends.Backend, error) { return c.OpenToLook(ctx, printMessage) }, f)
}

func withOpenedSession(ctx context.Context, flags backends.Flags, open func(backends.Config) (backends.Backend, error), f func(*session) error) error {
	config, err := resolveConfig(flags)
	if err != nil {
		return err
	}
	b, err := open(config)
	if err != nil {
		return withPasswordHint(config, toExitError(err))
	}
	s, err := newSession(ctx, config, b, nil)
	if err != nil {
		return err
	}
	defer s.close()
	return withPasswordHint(config, toExitError(f(s)))
}
