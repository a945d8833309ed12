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
	switch {
	case n&fencing != 0 && t.h.Unfenced:
		return report.NotOffered(report.TokensFeature)
	case n&waiting != 0 && waiterOf(t.b) == nil:
		return report.NotOffered(report.WaiterFeature)
	case n&inspecting != 0 && !inspects(t):
		return report.NotOffered("Inspector")
	case n&describing != 0 && !describes(t):
		return report.NotOffered("Describer")
	case n&revoking != 0 && !revokes(t):
		return report.NotOffered("Revoker")
	case n&transferring != 0 && !backend.Resolve(raw(t.b)).CanTransfer():
		return report.NotOffered("Transferrer")
	case n&parking != 0 && !parks(t):
		return report.NotOffered("Parker")
	case n&listing != 0 && !lists(t):
		return report.NotOffered("Lister")
	case n&batching != 0 && !backend.Resolve(raw(t.b)).CanBatch():
		return report.NotOffered("Batcher")
	case n&sharing != 0 && !shares(t):
		return report.NotOffered(report.ReadersFeature)
	case n&expiry != 0 && t.h.NoExpiry:
		return report.NotOffered(report.ExpiryFeature)
	case n&expiry != 0 && t.h.endless:
		return report.Unchecked("leases do not end with their terms")
	case n&simulating != 0 && !t.virtual:
		return report.Unchecked("set Harness.Around, if the backend can run in virtual time")
	}
	if n&skipping != 0 && !t.virtual {
		n |= clock
	}
	return t.h.Faults.missing(n, t.h.Peer != nil)
}

// met reports whether the backend and the harness have all that is needed.
func (n needs) met(t *trial) bool { return n.missing(t) == report.Finding{} }

// missingInStore returns the feature that a case needs and the store lacks, or "".
func (n needs) missingInStore(t *trial) string {
	switch s := storeOf(raw(t.b)); {
	case n&storing == 0:
	case s == nil:
		return "cas.Store"
	case n&watching != 0 && !has[cas.Watcher](s):
		return "cas.Watcher"
	case n&scanning != 0 && !has[cas.Scanner](s):
		return "cas.Scanner"
	case n&paging != 0 && !has[cas.Pager](s):
		return "cas.Pager"
	case n&enumerating != 0 && !has[cas.Scanner](s) && !has[cas.Pager](s):
		return "cas.Scanner"
	case n&deleting != 0 && !has[cas.Deleter](s) && !has[cas.BatchDeleter](s):
		return "cas.Deleter"
	case n&batchDeleting != 0 && !has[cas.BatchDeleter](s):
		return "cas.BatchDeleter"
	case n&entrySwapping != 0 && !has[cas.EntrySwapper](s):
		return "cas.EntrySwapper"
	case n&storeClock != 0:
		if e, err := s.Get(t.ctx, t.key); err == nil && e.Earliest.IsZero() && e.Latest.IsZero() {
			return "clock in its store"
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

func has[T any](s cas.Store) bool {
	_, ok := s.(T)
	return ok
}
