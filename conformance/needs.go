package conformance

import (
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// needs is what a case asks of the backend.
type needs uint64

const (
	fencing needs = 1 << iota
	expiry
	waiting
	inspecting
	describing
	revoking
	transferring
	parking
	listing
	batching
	sharing
	counting // it uses CutOff if the harness has that
	storing  // the backend is one of package cas; the next ones are of its store
	basic    // all later cases rely on the rule
	storeClock
	watching
	scanning
	paging
	enumerating // scanning or paging
	deleting    // singly or in batches
	batchDeleting
	entrySwapping
	losing
	losingAny
	holding
	delaying
	delayingAny
	slowing
	disconnecting
	cutting
	pausing
	sickness
	crashing
	forgetting
	clock
	faults = losing | losingAny | holding | delaying | delayingAny | slowing | disconnecting | cutting |
		pausing | sickness | crashing | forgetting | clock
)

// missing says what keeps a case from being run, and whether its rule means anything
// for the backend.
func (n needs) missing(t *trial) (why string, applies bool) {
	if why := n.missingInStore(t); why != "" {
		return why, false
	}
	switch {
	case n&fencing != 0 && t.h.Unfenced:
		return "the harness says that the backend is Unfenced", false
	case n&waiting != 0 && waiterOf(t.b) == nil:
		return "the backend has no Waiter", false
	case n&inspecting != 0 && !inspects(t):
		return "the backend has no Inspector", false
	case n&describing != 0 && !describes(t):
		return "the backend has no Describer", false
	case n&revoking != 0 && !revokes(t):
		return "the backend has no Revoker", false
	case n&transferring != 0 && !backend.Resolve(raw(t.b)).CanTransfer():
		return "the backend has no Transferrer", false
	case n&parking != 0 && !parks(t):
		return "the backend has no Parker", false
	case n&listing != 0 && !lists(t):
		return "the backend has no Lister", false
	case n&batching != 0 && !backend.Resolve(raw(t.b)).CanBatch():
		return "the backend has no Batcher", false
	case n&sharing != 0 && !shares(t):
		return "the backend grants no shared leases", false
	case n&expiry != 0 && t.h.NoExpiry:
		return "the harness says that the backend has NoExpiry", true
	case n&expiry != 0 && t.h.endless:
		return "leases do not end with their terms", true
	}
	return t.h.Faults.missing(n, t.h.Peer != nil)
}

// missingInStore says why the rule of a case means nothing for the store, or returns "".
func (n needs) missingInStore(t *trial) string {
	switch s := storeOf(raw(t.b)); {
	case n&storing == 0:
	case s == nil:
		return "the backend is not one of package cas"
	case n&watching != 0 && !has[cas.Watcher](s):
		return "the store is no Watcher"
	case n&scanning != 0 && !has[cas.Scanner](s):
		return "the store is no Scanner"
	case n&paging != 0 && !has[cas.Pager](s):
		return "the store is no Pager"
	case n&enumerating != 0 && !has[cas.Scanner](s) && !has[cas.Pager](s):
		return "the store is no Scanner or Pager"
	case n&deleting != 0 && !has[cas.Deleter](s) && !has[cas.BatchDeleter](s):
		return "the store is no Deleter or BatchDeleter"
	case n&batchDeleting != 0 && !has[cas.BatchDeleter](s):
		return "the store is no BatchDeleter"
	case n&entrySwapping != 0 && !has[cas.EntrySwapper](s):
		return "the store is no EntrySwapper"
	case n&storeClock != 0:
		if e, err := s.Get(t.ctx, t.key); err == nil && e.Earliest.IsZero() && e.Latest.IsZero() {
			return "the store has no clock"
		}
	}
	return ""
}

// inspects reports whether the backend offers Inspect, and describes the same of Describe.
func inspects(t *trial) bool {
	_, err := backend.Resolve(raw(t.b)).Inspect(t.ctx, t.key)
	return !errors.Is(err, errors.ErrUnsupported)
}

func describes(t *trial) bool {
	err := backend.Resolve(raw(t.b)).Describe(t.ctx, t.lease(long), backend.Holder{})
	return !errors.Is(err, errors.ErrUnsupported)
}

// revokes reports whether the backend offers Revoke.
func revokes(t *trial) bool {
	_, err := backend.Resolve(raw(t.b)).Revoke(t.ctx, t.key, 1)
	return !errors.Is(err, errors.ErrUnsupported)
}

// parks reports whether the backend offers Park.
func parks(t *trial) bool {
	return !errors.Is(backend.Resolve(raw(t.b)).Park(t.ctx, t.lease(long), backend.MinTTL, parker), errors.ErrUnsupported)
}

// lists reports whether the backend offers List.
func lists(t *trial) bool {
	_, err := backend.Resolve(raw(t.b)).List(t.ctx, t.key)
	return !errors.Is(err, errors.ErrUnsupported)
}

// shares reports whether the backend grants shared leases.
func shares(t *trial) bool {
	want := t.readers.attempt(long)
	want.Key += ":shares"
	got := t.acquire(t.b, want)
	t.undo(t.b, got)
	return got.Shared
}
