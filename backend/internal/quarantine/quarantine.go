// Package quarantine has what a quorum and its Redis nodes tell each other about a server that may have
// forgotten locks. Package quorum gives these names to users.
package quarantine

import (
	"context"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errtext"
)

// The reasons for which a node is quarantined.
const (
	Recovering = "recovering" // the node may have forgotten leases that are still valid
	ClockAhead = "clock"      // the node's clock ran ahead, so it may have ended leases early
)

// Error is quorum.UncountedError.
type Error struct {
	Reason string        // Recovering or ClockAhead
	Left   time.Duration // the rest of the quarantine; zero if it is unknown
}

func (e *Error) Error() string {
	why := "it may have forgotten locks"
	if e.Reason == ClockAhead {
		why = "its clock is or was ahead"
	}
	if e.Left <= 0 {
		return "quarantined: " + why
	}
	return fmt.Sprintf("quarantined for another %v: %s", errtext.Round(e.Left), why)
}

// Is reports whether target is backend.ErrUnavailable. A quarantine counts as temporary, since it ends by itself.
func (e *Error) Is(target error) bool { return target == backend.ErrUnavailable }

// ErrorType returns the reason, for metrics and spans.
func (e *Error) ErrorType() string { return e.Reason }

type repairKey struct{}

// ForRepair returns a context for which IsRepair is true.
func ForRepair(ctx context.Context) context.Context { return context.WithValue(ctx, repairKey{}, true) }

// IsRepair is quorum.IsRepair.
func IsRepair(ctx context.Context) bool { return ctx.Value(repairKey{}) != nil }
