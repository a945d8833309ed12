package backend

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/internal/errtext"
)

// The two definite answers.
var (
	ErrHeld = errors.New("held by another")
	ErrLost = errors.New("lease lost")
)

// ErrSplit is the ErrHeld of a backend that needs a majority, when no owner has one. Either several
// asked at the same time, or some nodes still have a lock that was just released. Another attempt,
// after a random pause and with a new owner, is likely to get the key.
var ErrSplit error = splitError{}

type splitError struct{}

func (splitError) Error() string { return "split vote: no client won a majority" }
func (splitError) Unwrap() error { return ErrHeld }

// InvalidError reports bad input: nothing was sent.
type InvalidError struct {
	Field  string // the field or argument
	Reason string // what is wrong with it, as the rest of a sentence
}

func (e *InvalidError) Error() string { return "invalid " + e.Field + ": it " + e.Reason }

// IsDefinite reports whether the error of a verb is an answer: ErrHeld, ErrLost or an
// *InvalidError. Repeating the call would give the same answer. After any other error the outcome
// is unknown.
func IsDefinite(err error) bool {
	_, invalid := errors.AsType[*InvalidError](err)
	return invalid || errors.Is(err, ErrHeld) || errors.Is(err, ErrLost)
}

// TypedError is an optional interface of a backend's error. Package telemetry uses it for an
// error that is none of those in this package, and otherwise reports "unknown".
type TypedError interface {
	error

	// ErrorType returns a word for metrics and spans, one of a small fixed set.
	ErrorType() string
}

// RepeatedError is an optional interface of the error of a layer that repeats calls. Without it,
// callers take the error of the last attempt for the outcome of the whole call. [Repeated] makes such an
// error, and [SentAgain] tests for it.
type RepeatedError interface {
	error

	// SentAgain reports whether an earlier attempt may have reached the server. Then the call is
	// not [Unsent], and a Release that returned ErrLost may have freed the key. Unlock then reports no
	// loss, so a Release whose first attempt got ErrLost must not say so.
	SentAgain() bool
}

// Repeated marks err as the error of an attempt that has followed another, which may have reached the
// server. The result is a [RepeatedError] with the text of err, and matches all that err matches. If err is
// nil, so is the result.
func Repeated(err error) error {
	if err == nil {
		return nil
	}
	return sentAgainError{err}
}

type sentAgainError struct{ error }

func (e sentAgainError) Unwrap() error   { return e.error }
func (e sentAgainError) SentAgain() bool { return true }

// SentAgain reports whether err is or wraps a [RepeatedError] which says that an earlier attempt may have
// reached the server.
func SentAgain(err error) bool {
	e, ok := errors.AsType[RepeatedError](err)
	return ok && e.SentAgain()
}

// Error reports that a verb of a backend did not succeed. It never contains an owner. [WrapError]
// makes one.
type Error struct {
	Op   string // the verb in lower case, such as acquire
	Key  string
	Node string // the server; may be empty if there is only one
	Err  error  // ErrHeld, ErrLost or the cause, marked as ErrUnavailable if it is likely to pass

	Unsent bool          // no server has received the call or ever will, so there is nothing to release
	For    time.Duration // with ErrUnavailable, the least time that it lasts; zero if unknown

	// Partial says, with ErrUnavailable, that other shards of the store are known to be in service.
	Partial bool
}

// Error names the key and the node once, even if the cause names them too.
func (e *Error) Error() string {
	call := e.Op
	if e.Key != "" {
		call += " " + strconv.Quote(e.Key)
	}
	if e.Node != "" {
		call += " on " + e.Node
	}
	return call + ": " + e.causeText()
}

// causeText returns the text of Err without the key and the node's address.
func (e *Error) causeText() string {
	text := errtext.WithoutKey(fmt.Sprint(e.Err), e.Key)
	if e.Node == "" {
		return text
	}
	return errtext.WithoutAddress(text, e.Node)
}

func (e *Error) Unwrap() error { return e.Err }
