package fail

import (
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// PanicHeadline is the log message for a panic that happens after the caller has left.
const PanicHeadline = "distmutex: the backend has panicked"

// HeadlinedError is an error for Options.Report. Headline is the message under which the error is
// logged by default. The Error method returns only the text of Err.
type HeadlinedError struct {
	Headline string
	Err      error
}

// WithHeadline wraps err with the message under which it is logged by default.
func WithHeadline(headline string, err error) error { return &HeadlinedError{headline, err} }

func (e *HeadlinedError) Error() string { return e.Err.Error() }
func (e *HeadlinedError) Unwrap() error { return e.Err }

// WithReleaseHeadline wraps err with the log message for a failed release. If err is ErrLost, it
// returns err unchanged.
func WithReleaseHeadline(err error) error {
	if errors.Is(err, backend.ErrLost) {
		return err
	}
	return WithHeadline("distmutex: a release has failed, so the lock may stay until it expires", err)
}
