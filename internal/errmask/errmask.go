// Package errmask hides causes of an error that its receiver would misread.
package errmask

import (
	"context"
	"errors"
	"slices"
)

// Errors returns an error that matches all that err matches, except the targets.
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
