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
		return conflictError{knownCopy}
	}
	return conflictError{noCopy}
}

// copies says whether a write that ended in a conflict had a copy that may have taken effect. Of two
// writes, the larger value counts.
type copies uint8

const (
	noCopy      copies = iota
	perhapsCopy        // the store does not say
	knownCopy
)

type conflictError struct{ copies copies }

func (conflictError) Error() string { return ErrConflict.Error() }
func (conflictError) Unwrap() error { return ErrConflict }

// copiesOf interprets the error of a Swap.
func copiesOf(err error) copies {
	if conflict, ok := errors.AsType[conflictError](err); ok {
		return conflict.copies
	}
	if errors.Is(err, ErrConflict) {
		return perhapsCopy
	}
	return noCopy
}

func ignoreConflict(err error) error {
	if errors.Is(err, ErrConflict) {
		return nil
	}
	return err
}
