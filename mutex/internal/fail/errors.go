// Package fail helps all parts of package mutex to handle a failed call of the backend. It builds
// their errors, and chooses the pauses before they try again.
package fail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errtext"
)

var (
	// ErrUnknown says that a call got no answer, so it may or may not have taken effect.
	ErrUnknown = errors.New("no answer: the outcome is unknown")

	// ErrLate says that a grant had no validity left when it arrived.
	ErrLate error = lateError{}
)

// Package mutex exports and documents these errors.
var (
	ErrNotLocked   = errors.New("not locked")
	ErrClosed      = errors.New("session closed")
	ErrNotUnlocked = errors.New("not unlocked")
	ErrRecovered   = errors.New("recovered")
)

// lateError is a type of its own so that telemetry can ask for its ErrorType.
type lateError struct{}

func (lateError) Error() string     { return "granted too late: it took longer than the term" }
func (lateError) ErrorType() string { return "late" }

// backendVerbs has the backend's own names for the calls of a program.
var backendVerbs = map[string][]string{"lock": {"acquire", "transfer"}, "unlock": {"release"}, "renew": {"park"}}

// WithKey returns err as the error of the call op, so that its text begins with that call and the
// key. It returns err unchanged if err is nil or reports invalid input. If err wraps a backend's
// error, errors.As still finds that error's node and other details.
func WithKey(op, key string, err error) error {
	if err == nil || IsInvalid(err) {
		return err
	}
	if !hasType[*backend.Error](err) && !hasType[*backend.QuorumError](err) {
		return &backend.Error{Op: op, Key: key, Err: err}
	}
	if verb := firstWord(err); verb == op || slices.Contains(backendVerbs[op], verb) {
		return err
	}
	// The text begins with the words of a layer, or with another request that the call had to make.
	if request, ok := err.(*backend.Error); ok { //nolint:errorlint // only the outermost error begins the text
		call := *request
		call.Op = op
		call.Err = errtext.Reword(fmt.Sprint(request.Err), request)
		return &call
	}
	call := backend.Error{Op: op, Key: key, Err: err}
	return errtext.Reword(call.Error(), err)
}

// firstWord returns the first word of err's text. For a backend's own error, such as each refusal,
// it avoids the cost of building the text.
func firstWord(err error) string {
	switch e := err.(type) { //nolint:errorlint // only the outermost error begins the text
	case *backend.Error:
		return e.Op
	case *backend.QuorumError:
		return e.Op
	}
	word, _, _ := strings.Cut(err.Error(), " ")
	return word
}

// IsInvalid reports whether err is about bad input. Nothing was sent then, and no repetition can
// help.
func IsInvalid(err error) bool { return hasType[*backend.InvalidError](err) }

// IsTemporary reports whether the cause of err may go away by itself, in which case unattended work
// should wait and try again.
func IsTemporary(err error) bool {
	return errors.Is(err, backend.ErrUnavailable) || errors.Is(err, backend.ErrFull)
}

func hasType[T error](err error) bool {
	_, ok := errors.AsType[T](err)
	return ok
}

// Unanswered returns the error for a call that failed with err because an internal time-out
// expired. ctx is the caller's context. The result wraps a context error only if ctx has ended too.
func Unanswered(ctx context.Context, op, key string, err error) error {
	if ctx.Err() != nil {
		return &backend.Error{Op: op, Key: key, Err: fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())}
	}
	return &backend.Error{Op: op, Key: key, Err: fmt.Errorf("%w (%v)", ErrUnknown, err)}
}

// Summarize is like errors.Join, but its message stays short however many errors there are. A
// single error is returned unchanged. Summarize modifies and keeps errs, so the caller must not
// reuse the slice.
func Summarize(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	switch len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	}
	return &summaryError{errs}
}

type summaryError struct{ errs []error }

func (s *summaryError) Unwrap() []error { return s.errs }

func (s *summaryError) Error() string {
	if len(s.errs) > 2 {
		return fmt.Sprintf("%v; and %d more errors", s.errs[0], len(s.errs)-1)
	}
	return fmt.Sprintf("%v; %v", s.errs[0], s.errs[1])
}
