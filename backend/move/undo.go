package move

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// partialFailure describes a call that failed in one store, while the other store may have granted
// the key.
type partialFailure struct {
	seen         backend.Lease // the holder, as reported by the failing store
	err          error
	other        memberStore
	otherGranted bool // the other store is known to have granted the key
}

// undo cleans up after a failed call for l, and returns the call's result. If the error is definite
// or ErrUnsupported, the caller won't release l, so undo releases it in the other store.
//
// If that Release gets no answer, it may still arrive later, and would free any new grant to the
// same owner. So undo records the attempt in pendingUndos, and a retry of the call sends only the
// Release. If the other store is known to have granted l, or ctx has ended, undo then returns the
// Release's error, so that the caller retries or releases. Otherwise undo returns the original
// error, and any grant in the other store expires by itself.
func (b *Backend) undo(ctx context.Context, l backend.Lease, f partialFailure) (backend.Lease, error) {
	if !backend.IsDefinite(f.err) && !errors.Is(f.err, errors.ErrUnsupported) {
		return f.seen, backend.Repeated(f.err)
	}
	// Clear the token, so that the Release also makes the store refuse a delayed duplicate of the
	// request that is being undone.
	l.Token = 0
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
