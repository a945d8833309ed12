package mutex

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/distmutex/distmutex/backend"
)

var (
	// ErrHeld says that another holds the lock. It is backend.ErrHeld.
	ErrHeld = backend.ErrHeld

	// ErrLost says that the hold ended before it was unlocked. It is
	// backend.ErrLost.
	ErrLost = backend.ErrLost

	// ErrNotLocked is the error of an Unlock without a Lock.
	ErrNotLocked = errors.New("not locked")

	// ErrClosed is the error of a Lock on a closed Session.
	ErrClosed = errors.New("session closed")

	// ErrRecovered tells Options.Report that a fault which it was told of is over. No call returns it.
	ErrRecovered = errors.New("recovered")
)

// Reason says why a hold ended.
type Reason string

const (
	Expired  Reason = "expired"  // no renewal succeeded before validity ended
	Taken    Reason = "taken"    // the backend answered that the lease is not ours any more
	MaxHold  Reason = "max_hold" // it was held for Options.MaxHold
	Closed   Reason = "closed"   // its Session was closed
	Together Reason = "together" // another lock of the same Holds was lost
	Unlocked Reason = "unlocked" // in events only: it was not lost
)

// LostError reports a lost hold. It is ErrLost.
type LostError struct {
	Key    string
	Reason Reason
	Err    error // the error of the backend's last call, or nil
}

func (e *LostError) Error() string {
	why := string(e.Reason)
	switch {
	case e.Reason == Taken && e.Err != nil: // the backend knows whether the key is gone or taken over
		return fmt.Sprintf("lost %q: %v", e.Key, e.Err)
	case e.Reason == Together:
		why = "together with another"
	}
	if e.Err == nil {
		return fmt.Sprintf("lost %q: %s", e.Key, why)
	}
	return fmt.Sprintf("lost %q: %s: %v", e.Key, why, e.Err)
}

func (e *LostError) Is(target error) bool { return target == ErrLost }
func (e *LostError) Unwrap() error        { return e.Err }

var (
	errLate         = lateError{}
	errUnknown      = errors.New("no answer: the outcome is unknown")
	errBehindOutage = errors.New("another goroutine is waiting for the server")
	errNested       = fmt.Errorf("%w: the caller's context is that of a hold of the same key, and locks are not re-entrant", ErrHeld)
	errUpgrade      = fmt.Errorf("%w: the caller's context is that of a reader of the same key, which can't become a writer: unlock first", ErrHeld)
	errReaderExport = fmt.Errorf("%w: a reader's hold can't be exported", errors.ErrUnsupported)
)

// lateError reports a grant without validity.
type lateError struct{}

func (lateError) Error() string     { return "granted too late: it took longer than the term" }
func (lateError) ErrorType() string { return "late" }

// withKey wraps an error that does not say which key it is about.
func withKey(op, key string, err error) error {
	if err == nil || isInvalid(err) || is[*backend.Error](err) || is[*backend.QuorumError](err) {
		return err
	}
	return &backend.Error{Op: op, Key: key, Err: err}
}

// unanswered is the error of a call that a context of this package ended. It wraps a context's
// error only if the caller's ctx has ended too.
func unanswered(op, key string, ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return &backend.Error{Op: op, Key: key, Err: fmt.Errorf("%w: %w", errUnknown, ctx.Err())}
	}
	return &backend.Error{Op: op, Key: key, Err: fmt.Errorf("%w (%v)", errUnknown, err)}
}

func isInvalid(err error) bool { return is[*backend.InvalidError](err) }

func is[T error](err error) bool {
	var t T
	return errors.As(err, &t)
}

// withContextError adds the error of ctx to err, if ctx has ended and err does not say so.
func withContextError(ctx context.Context, err error) error {
	if why := ctx.Err(); why != nil && !errors.Is(err, why) {
		return summarize([]error{why, err})
	}
	return err
}

// sentAgain reports whether a layer below has sent the call more than once, as retry.Middleware may.
func sentAgain(err error) bool {
	var e interface{ SentAgain() bool }
	return errors.As(err, &e) && e.SentAgain()
}

// summarize is errors.Join with a text that stays short however many errors there are. It returns
// a single error as it is.
func summarize(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	switch len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	}
	return &summary{errs}
}

type summary struct{ errs []error }

func (s *summary) Unwrap() []error { return s.errs }

func (s *summary) Error() string {
	if len(s.errs) > 2 {
		return fmt.Sprintf("%v; and %d more errors", s.errs[0], len(s.errs)-1)
	}
	return fmt.Sprintf("%v; %v", s.errs[0], s.errs[1])
}

// oneLine is errors.Join in one line, for at least one error.
func oneLine(errs []error) error {
	err := errs[0]
	for _, e := range errs[1:] {
		err = fmt.Errorf("%w: %w", err, e)
	}
	return err
}
