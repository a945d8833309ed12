// Package errmask hides selected wrapped errors from errors.Is, where a caller would misinterpret
// them.
package errmask

import (
	"context"
	"errors"
	"slices"
)

// Errors wraps err so that errors.Is no longer finds the targets in it, but still finds everything
// else.
func Errors(err error, targets ...error) error { return &maskedError{err, targets} }

// Context masks context errors in err, so that the time-out of a library or a backend is not
// mistaken for the end of the caller's context. It returns any other error unchanged.
func Context(err error) error {
	if !IsContext(err) {
		return err
	}
	return Errors(err, context.Canceled, context.DeadlineExceeded)
}

// IsContext reports whether err says that a context has ended.
func IsContext(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

type maskedError struct {
	error
	hidden []error
}

func (m *maskedError) As(target any) bool { return errors.As(m.error, target) }
func (m *maskedError) Is(target error) bool {
	return !slices.Contains(m.hidden, target) && errors.Is(m.error, target)
}
