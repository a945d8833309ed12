package redis

import (
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// QuarantineError is returned by Acquire while the servers are quarantined, because they are new or
// may have lost locks.
type QuarantineError struct {
	Err error // the error that the nodes returned
}

func (e *QuarantineError) Error() string {
	_, used := errors.AsType[usedServersError](e.Err)
	return e.Err.Error() + " (" + quarantineAdvice(used) + ")"
}

func (e *QuarantineError) Unwrap() error { return e.Err }

// usedServersError wraps the quarantine error of servers that are known to have been in use.
type usedServersError struct{ error }

func (e usedServersError) Unwrap() error { return e.error }

// quarantineAdvice tells the user what to do about a quarantine. Servers that were in use need
// their quarantine, so the advice for them does not mention DeclareNew. Servers that look new may
// only have restarted empty, so the advice for them suggests DeclareNew only for the next set-up.
func quarantineAdvice(used bool) string {
	if used {
		return "wait for that"
	}
	return "wait for that; next time you set up new servers, call DeclareNew before their first use"
}

// explainQuarantine wraps err in a QuarantineError, which adds advice, if err reports a quarantine
// with a known end.
func (b *Backend) explainQuarantine(err error) error {
	if !isRecovering(err) || backend.UnavailableFor(err) <= 0 {
		return err
	}
	if b.wasUsed() {
		err = usedServersError{err}
	}
	return &QuarantineError{Err: err}
}

// isRecovering reports whether err says that a server is quarantined because it may have lost
// locks. New servers begin in the same quarantine.
func isRecovering(err error) bool {
	u, quarantined := errors.AsType[*quorum.UncountedError](err)
	return quarantined && u.Reason == quorum.Recovering
}

// wasUsed reports whether a server of the backend, or of its quorum, is known to have been in use.
func (b *Backend) wasUsed() bool {
	if b.guard != nil {
		return b.guard.WasUsed()
	}
	return b.server.quarantineLog != nil && b.server.quarantineLog.wasUsed.Load()
}
