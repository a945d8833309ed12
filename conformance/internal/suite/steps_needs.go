package suite

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// missing returns the reason why a case can't be run, or the zero finding.
func (n needs) missing(t *trial) report.Finding {
	if feature := n.missingInStore(t); feature != "" {
		return report.NotOffered(feature)
	}
	switch s := stackOf(t.b); {
	case n&needTokens != 0 && t.h.Unfenced:
		return report.NotOffered(report.TokensFeature)
	case n&needWaiter != 0 && waiterOf(t.b) == nil:
		return report.NotOffered(report.WaiterFeature)
	case n&needInspector != 0 && !isSupported(errorOf(s.Inspect(t.ctx, t.key))):
		return report.NotOffered("Inspector")
	case n&needDescriber != 0 && !isSupported(s.Describe(t.ctx, t.newLease(longTTL), backend.Holder{})):
		return report.NotOffered("Describer")
	case n&needRevoker != 0 && !isSupported(errorOf(s.Revoke(t.ctx, t.key, 1))):
		return report.NotOffered("Revoker")
	case n&needTransferrer != 0 && !s.CanTransfer():
		return report.NotOffered("Transferrer")
	case n&needParker != 0 && !isSupported(s.Park(t.ctx, t.newLease(longTTL), backend.MinTTL, parkingHolder)):
		return report.NotOffered("Parker")
	case n&needLister != 0 && !isSupported(errorOf(s.List(t.ctx, t.key))):
		return report.NotOffered("Lister")
	case n&needBatcher != 0 && !s.CanBatch():
		return report.NotOffered("Batcher")
	case n&needReaders != 0 && !offersReaders(t):
		return report.NotOffered(report.ReadersFeature)
	case n&needExpiry != 0 && t.h.NoExpiry:
		return report.NotOffered(report.ExpiryFeature)
	case n&needExpiry != 0 && t.h.sawEndlessLease:
		return report.Unchecked("leases do not end with their terms")
	case n&needTimeToWatch != 0 && !t.virtual && (isShortRun() || parallelism() == 1):
		return report.Unchecked("set -parallel to 2 or more and leave out -short, to look for a cleaner that frees a new holder")
	}
	if n&needTimeJump != 0 && !t.virtual {
		n |= needMoveClock
	}
	return t.h.Faults.missing(n, t.h.Peer != nil)
}

// met reports whether the backend and the harness have all that is needed.
func (n needs) met(t *trial) bool { return n.missing(t) == report.Finding{} }

// missingInStore returns the feature that a case needs and the store lacks, or "".
func (n needs) missingInStore(t *trial) string {
	switch s := storeOf(unrecorded(t.b)); {
	case n&needCASStore == 0:
	case s == nil:
		return "cas.Store"
	case n&needWatcher != 0 && !storeImplements[cas.Watcher](s):
		return "cas.Watcher"
	case n&needScanner != 0 && !storeImplements[cas.Scanner](s):
		return "cas.Scanner"
	case n&needPager != 0 && !storeImplements[cas.Pager](s):
		return "cas.Pager"
	case n&needScannerOrPager != 0 && !storeImplements[cas.Scanner](s) && !storeImplements[cas.Pager](s):
		return "cas.Scanner"
	case n&needDeleter != 0 && !storeImplements[cas.Deleter](s) && !storeImplements[cas.BatchDeleter](s):
		return "cas.Deleter"
	case n&needBatchDeleter != 0 && !storeImplements[cas.BatchDeleter](s):
		return "cas.BatchDeleter"
	case n&needEntrySwapper != 0 && !storeImplements[cas.EntrySwapper](s):
		return "cas.EntrySwapper"
	case n&needStoreClock != 0:
		if e, err := s.Get(t.ctx, t.key); err == nil && e.Earliest.IsZero() && e.Latest.IsZero() {
			return "clock in its store"
		}
	}
	return ""
}

// isSupported reports whether the error of an optional call shows that the backend has that call.
func isSupported(err error) bool { return !errors.Is(err, errors.ErrUnsupported) }

// offersReaders reports whether the backend grants shared leases.
func offersReaders(t *trial) bool {
	want := t.readers.newAttempt(longTTL)
	want.Key += ":shares"
	got := t.mustAcquire(t.b, want)
	t.undo(t.b, got)
	return got.Shared
}

// casBackend is a *cas.Backend, or a type that embeds one.
type casBackend interface {
	Store() cas.Store
	Check(context.Context) error
}

// storeOf returns the store below b and its layers, or nil.
func storeOf(b backend.Backend) cas.Store {
	if c, ok := backend.As[casBackend](b); ok {
		return c.Store()
	}
	return nil
}

func storeImplements[T any](s cas.Store) bool {
	_, ok := s.(T)
	return ok
}
