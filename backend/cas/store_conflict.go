package cas

import "errors"

// Conflict returns an [ErrConflict] that says whether the store or its client library has sent the
// write more than once, so that it may have met its own first copy.
//
// A Swap should return it if it knows. Unlock can then tell whether another owner got the key
// before the release or after it. After a bare ErrConflict, Unlock reports a loss if that owner
// still has the key, and none if it has left.
func Conflict(sentAgain bool) error {
	if sentAgain {
		return conflictError{knownDuplicate}
	}
	return conflictError{noDuplicate}
}

// duplicateStatus says whether a write that ended in a conflict had a copy that may have taken effect. Of two
// writes, the larger value counts.
type duplicateStatus uint8

const (
	noDuplicate       duplicateStatus = iota
	possibleDuplicate                 // the store does not say
	knownDuplicate
)

type conflictError struct{ duplicates duplicateStatus }

func (conflictError) Error() string { return ErrConflict.Error() }
func (conflictError) Unwrap() error { return ErrConflict }

// duplicateStatusOf interprets the error of a Swap.
func duplicateStatusOf(err error) duplicateStatus {
	if conflict, ok := errors.AsType[conflictError](err); ok {
		return conflict.duplicates
	}
	if errors.Is(err, ErrConflict) {
		return possibleDuplicate
	}
	return noDuplicate
}

func ignoreConflict(err error) error {
	if errors.Is(err, ErrConflict) {
		return nil
	}
	return err
}
