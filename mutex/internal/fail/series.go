package fail

import (
	"fmt"
	"sync"
	"time"
)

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
