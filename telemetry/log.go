package telemetry

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
	"github.com/distmutex/distmutex/internal/hooks"
	"github.com/distmutex/distmutex/mutex"
)

// Log returns a layer that logs which locks are waited for, held and lost. If l is nil, each record
// goes to the current slog.Default. Like the layer of Middleware, it is a mutex.Observer and passes
// events on to an observer below.
//
// A lock that expired or was taken is logged as an error. These are warnings: a hold that MaxHold
// or Close ended, the first failed renewal since the last success, and each Session.Revoke.
// Everything else has the debug level, since the caller gets the error or a warning came before. A
// record has the key and any token, but never the owner. A reader's record has reader=true. The
// default of mutex.Options.Report does not log a loss a second time.
func Log(l *slog.Logger) backend.Middleware {
	return func(b backend.Backend) backend.Backend {
		lg := &logObserver{l: l}
		lg.next, _ = backend.As[mutex.Observer](b)
		return &logLayer{observerLayer: &observerLayer{Stack: backend.Resolve(b), Observer: lg, inner: b}}
	}
}

// logLayer is the result of Log.
type logLayer struct {
	_ bypass.Safe
	*observerLayer
}

var _ hooks.LossLogger = (*logLayer)(nil)

func (*logLayer) LogsLosses() {}

// LogNode returns a function for quorum.Options.OnNode. It logs a warning when a
// node is set aside, and an info record when it is in use again. If l is nil, each
// record goes to the current slog.Default.
func LogNode(l *slog.Logger) func(backend.NodeState) {
	return func(s backend.NodeState) {
		to, node := cmp.Or(l, slog.Default()), escapeInvalidUTF8(s.Name)
		switch {
		case !s.Aside && s.Err != nil: // log nothing: the node's quarantine is reported next
		case !s.Aside:
			to.Info("distmutex: node in use again", "node", node)
		case s.Err == nil:
			to.Warn("distmutex: node set aside", "node", node)
		default:
			to.Warn("distmutex: node set aside", "node", node, "error", escapeErrorText(s.Err))
		}
	}
}

type logObserver struct {
	next mutex.Observer
	l    *slog.Logger
}

// Observe implements mutex.Observer.
func (lg *logObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if token, ok := ctx.Value(lg).(*backend.Token); ok && e.Op == mutex.OpAcquired {
		*token = e.Token
	}
	m, known := logMessages[e.Op]
	if !known {
		return forwardEvent(lg.next, ctx, e, nil)
	}
	begun := time.Now()
	if e.Op == mutex.OpLock && cmp.Or(lg.l, slog.Default()).Enabled(ctx, slog.LevelDebug) {
		ctx = context.WithValue(ctx, lg, &e.Token) // OpAcquired fills in the token
	}
	return forwardEvent(lg.next, ctx, e, func(err error) { lg.log(ctx, m, e, time.Since(begun), err) })
}

// logMessage holds the texts to log when an operation succeeds or fails. OpAcquired has no message,
// since the message for its OpLock already reports the grant.
type logMessage struct{ succeeded, failed string }

var logMessages = map[mutex.Op]logMessage{
	mutex.OpLock:   {"distmutex: lock acquired", "distmutex: lock not acquired"},
	mutex.OpRenew:  {"distmutex: lock renewed", "distmutex: lock not renewed"},
	mutex.OpUnlock: {"distmutex: lock released", "distmutex: lock not released"},
	mutex.OpRevoke: {"distmutex: lock revoked", "distmutex: lock not revoked"},
	mutex.OpEnded:  {"distmutex: hold ended", "distmutex: lock lost"},
}

func (lg *logObserver) log(ctx context.Context, m logMessage, e mutex.Event, took time.Duration, err error) {
	at, to := logLevel(ctx, e, err), cmp.Or(lg.l, slog.Default())
	if !to.Enabled(ctx, at) {
		return
	}
	if e.Op == mutex.OpEnded {
		took = e.Held
	}
	attrs := append(make([]slog.Attr, 0, 6), slog.String("key", escapeInvalidUTF8(e.Key)), slog.Duration("duration", took))
	if e.Token != 0 {
		attrs = append(attrs, slog.Int64("token", int64(e.Token)))
	}
	if e.Reader {
		attrs = append(attrs, slog.Bool("reader", true))
	}
	if e.Op == mutex.OpEnded {
		attrs = append(attrs, slog.String("reason", string(e.Why)))
	} else {
		attrs = append(attrs, slog.String("outcome", errorType(err)))
	}
	what := m.succeeded
	if err != nil {
		what = m.failed
		attrs = append(attrs, slog.Any("error", escapeErrorText(err)))
	}
	to.LogAttrs(ctx, at, what, attrs...)
}

func logLevel(ctx context.Context, e mutex.Event, err error) slog.Level {
	switch {
	case e.Op == mutex.OpRenew && (e.AfterFailure || wasRenewalCanceled(ctx, err)):
		return slog.LevelDebug
	case e.Op == mutex.OpEnded && (e.Why == mutex.Expired || e.Why == mutex.Taken):
		return slog.LevelError
	case e.Op == mutex.OpEnded && e.Why != mutex.Unlocked, e.Op == mutex.OpRenew && err != nil, e.Op == mutex.OpRevoke:
		return slog.LevelWarn
	}
	return slog.LevelDebug
}
