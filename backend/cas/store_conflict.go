package cas

import "errors"

// Conflict returns an [ErrConflict] that also says whether the store or its client library has sent
// the write more than once. If so, the write may have conflicted with its own first copy.
//
// Swap should use Conflict if it knows whether the write was sent again. Unlock can then tell
// whether another owner got the key before the release, which means that the lock was lost, or
// after it. If Swap returns a bare ErrConflict, Unlock has to guess: it reports a loss only if the
// other owner still has the key.
//
// Return a bare ErrConflict if a proxy may repeat a write. After Conflict(false), the backend does
// not expect another copy of the write, which could block the key or bring back an old token.
func Conflict(sentAgain bool) error {
	if sentAgain {
		return conflictError{knownDuplicate}
	}
	return conflictError{noDuplicate}
}

// duplicateStatus says whether a write that ended in a conflict was sent twice, in which case the
// duplicate may have taken effect. To combine the statuses of two writes, take the larger value.
type duplicateStatus uint8

const (
	noDuplicate       duplicateStatus = iota
	possibleDuplicate                 // the store does not say whether it sent the write twice
	knownDuplicate
)

type conflictError struct{ duplicates duplicateStatus }

func (conflictError) Error() string { return ErrConflict.Error() }
func (conflictError) Unwrap() error { return ErrConflict }

// duplicateStatusOf returns what the error of a Swap says about whether a conflicting write was
// sent twice.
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
