package backend

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/internal/errtext"
)

// ErrHeld and ErrLost are definite answers: the outcome of the call is known.
var (
	ErrHeld = errors.New("held by another")
	ErrLost = errors.New("lease lost")
)

// ErrSplit is a kind of ErrHeld. A backend that needs a majority of nodes returns it when no owner
// has a majority. Either several owners asked at the same time, or some nodes still have a lock
// that was just released. Another attempt, after a random pause and with a new owner, is likely to
// get the key.
var ErrSplit = errtext.Reword("split vote: no client won a majority", ErrHeld)

// InvalidError reports bad input: nothing was sent.
type InvalidError struct {
	Field string // the name of the field or argument

	// Reason says what is wrong with the field, as the rest of a sentence, such as "is empty".
	Reason string
}

func (e *InvalidError) Error() string { return "invalid " + e.Field + ": it " + e.Reason }

// IsDefinite reports whether the error of a backend call is a definite answer: ErrHeld, ErrLost or
// an *InvalidError. Repeating the call would give the same answer. After any other error the
// outcome is unknown.
func IsDefinite(err error) bool {
	_, invalid := errors.AsType[*InvalidError](err)
	return invalid || errors.Is(err, ErrHeld) || errors.Is(err, ErrLost)
}

// TypedError is an optional interface of a backend's error. Package telemetry uses it to classify
// an error that matches no error of this package. Without the interface, telemetry reports such an
// error as "unknown".
type TypedError interface {
	error

	// ErrorType returns a word for metrics and spans, one of a small fixed set.
	ErrorType() string
}

// RepeatedError is the error of a call that was sent again, although an earlier attempt may have
// reached the server. Such a call is not [Unsent]. Also, Unlock reports no loss for such an ErrLost
// of Release, since the earlier attempt may have freed the key.
type RepeatedError struct{ error }

func (e RepeatedError) Unwrap() error { return e.error }

// Repeated wraps err in a [RepeatedError], which has the same text. It returns nil for nil. Without
// it, callers assume that the error of the last attempt describes the whole call.
//
// Don't mark the error if the first attempt of a Release already got ErrLost, since that would hide
// a real loss.
func Repeated(err error) error {
	if err == nil {
		return nil
	}
	return RepeatedError{err}
}

// SentAgain reports whether err is or wraps a [RepeatedError].
func SentAgain(err error) bool {
	_, repeated := errors.AsType[RepeatedError](err)
	return repeated
}

// Error reports that a backend call did not succeed. It never contains an owner. [WrapError]
// creates an Error.
type Error struct {
	Op   string // the method in lower case, such as acquire
	Key  string
	Node string // the server; may be empty if there is only one

	// Err is ErrHeld, ErrLost or the cause of the failure. A cause that is probably temporary is
	// marked as ErrUnavailable.
	Err error

	// Unsent is true if no server has received the call or ever will, so there is nothing to
	// release.
	Unsent bool

	// For is the minimum duration of the outage if Err is ErrUnavailable. Zero means unknown.
	For time.Duration

	// Partial is true if Err is ErrUnavailable, but other shards of the store are known to be in
	// service.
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
