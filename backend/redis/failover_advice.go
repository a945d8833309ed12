package redis

import (
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// QuarantineError is the error of Acquire while servers that are new, or may have lost
// locks, are quarantined.
type QuarantineError struct {
	Err error // what the nodes have answered
}

func (e *QuarantineError) Error() string {
	_, used := errors.AsType[usedServersError](e.Err)
	return e.Err.Error() + " (" + quarantineAdvice(used) + ")"
}

func (e *QuarantineError) Unwrap() error { return e.Err }

// usedServersError marks the answer of servers that are known not to be new.
type usedServersError struct{ error }

func (e usedServersError) Unwrap() error { return e.error }

// quarantineAdvice tells the user what to do about a quarantine. Servers that were used need their quarantine, so
// their advice does not mention DeclareNew. Other servers may have restarted empty too, so their advice names
// DeclareNew only for the next time.
func quarantineAdvice(used bool) string {
	if used {
		return "wait for that"
	}
	return "wait for that; next time you set up new servers, call DeclareNew before their first use"
}

// explainQuarantine adds the advice to the error of a quarantine whose end is known.
func (b *Backend) explainQuarantine(err error) error {
	if !isRecovering(err) || backend.UnavailableFor(err) <= 0 {
		return err
	}
	if b.wasUsed() {
		err = usedServersError{err}
	}
	return &QuarantineError{Err: err}
}

// isRecovering reports whether err is the quarantine of a server that may have lost locks. New servers begin in it too.
func isRecovering(err error) bool {
	u, quarantined := errors.AsType[*quorum.UncountedError](err)
	return quarantined && u.Reason == quorum.Recovering
}

// wasUsed reports whether a server of the backend, or of its quorum, is known to have been in use.
func (b *Backend) wasUsed() bool {
	if b.guard != nil {
		return b.guard.WasUsed()
	}
	return b.server.quarantine != nil && b.server.quarantine.wasUsed.Load()
}
