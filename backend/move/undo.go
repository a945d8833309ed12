package move

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// partialFailure is the result of a call that one store has failed, while the other may have granted the key.
type partialFailure struct {
	seen         backend.Lease // what the store has said of the holder
	err          error
	other        memberStore
	otherGranted bool // the other store is known to have granted the key
}

// undo returns the result of a call for l that has failed. If the error is definite or ErrUnsupported, the
// caller won't release l, so undo releases it in the other store.
//
// A Release without an answer may still arrive, and would free a new grant. So undo marks the owner as
// spent, and a repeated call only repeats the Release. If a grant is known or ctx has ended, undo returns
// the Release's error, which makes the caller repeat the call or release. Otherwise it returns the
// refusal, and a grant that it does not know of ends with its term.
func (b *Backend) undo(ctx context.Context, l backend.Lease, f partialFailure) (backend.Lease, error) {
	if !backend.IsDefinite(f.err) && !errors.Is(f.err, errors.ErrUnsupported) {
		return f.seen, backend.Repeated(f.err)
	}
	l.Token = 0 // so that the store also refuses a late copy of the request
	err := f.other.Release(ctx, f.other.withOwnTicket(l))
	if err == nil || backend.IsDefinite(err) {
		return f.seen, f.err
	}
	b.pendingUndos.add(l, f)
	if f.otherGranted || ctx.Err() != nil {
		return f.seen, backend.Repeated(err)
	}
	return f.seen, f.err
}
