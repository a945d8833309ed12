package fail

import (
	"errors"
	"fmt"
	"sync"
	"time"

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

// Series is a series of failures, of which only the beginning and the end are reported. The zero
// value has seen no failure. It may be used concurrently.
type Series struct {
	mu    sync.Mutex
	first error // nil if the last try has succeeded
	since time.Time
}

// Note records the outcome of one try, and returns the error to report, if any. For the first
// failure of a series, that is err. For the success that ends the series, it is an error that wraps
// ErrRecovered.
func (s *Series) Note(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := s.first
	switch {
	case err != nil && first == nil:
		s.first = err
		s.since = time.Now()
		return err
	case err == nil && first != nil:
		s.first = nil
		lasted := time.Since(s.since).Round(time.Millisecond)
		return fmt.Errorf("%w after %v from: %v", ErrRecovered, lasted, first)
	}
	return nil
}
