package command

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// quarantineExplanation says what has happened to servers in quarantine.
const quarantineExplanation = "a server that is new, has restarted or has taken over grants no lock for a while, " +
	"and that time may begin only with the first attempt to lock"

// quarantineLeft returns the remaining time of the quarantine that caused err. It returns zero if
// no quarantine caused err, or if locking would still fail after the quarantine.
func quarantineLeft(err error) time.Duration {
	_, quarantined := errors.AsType[*quorum.UncountedError](err)
	if !quarantined || !errors.Is(err, backend.ErrUnavailable) {
		return 0
	}
	return backend.UnavailableFor(err)
}

// withQuarantineAdvice extends an error that a quarantine caused: it explains the quarantine, and
// names the flag that would have waited long enough. It returns other errors unchanged.
func (r *lockRequest) withQuarantineAdvice(refusal error, waited time.Duration) error {
	left := quarantineLeft(refusal)
	if left <= 0 {
		return refusal
	}
	flag := "--patience"
	if r.maxWait > 0 {
		flag = "-w"
	}
	const margin = 3 * time.Second // servers count their uptime in whole seconds
	enough := (waited + left + margin).Truncate(time.Second)
	return fmt.Errorf("%w; %s; to wait until it is over, use %s %v or more", refusal, quarantineExplanation, flag, enough)
}

// quarantineWatch records whether the last attempt to lock failed because the server is in
// quarantine, as after a restart. It watches the attempts because Inspect does not report a
// quarantine.
type quarantineWatch struct {
	end atomic.Pointer[time.Time] // nil or past if the last attempt met no quarantine
}

// layer returns the middleware through which w sees the attempts.
func (w *quarantineWatch) layer() backend.Middleware {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		if c.Op == backend.OpAcquire {
			w.end.Store(new(time.Now().Add(quarantineLeft(err))))
		}
		return reply, err
	}})
}

// left returns the rest of the quarantine, or zero.
func (w *quarantineWatch) left() time.Duration {
	if end := w.end.Load(); end != nil {
		return max(time.Until(*end), 0)
	}
	return 0
}
