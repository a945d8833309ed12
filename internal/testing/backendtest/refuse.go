package backendtest

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// RefuseUntil returns a layer that simulates a server's quarantine after a restart. Until the time
// end(), each acquisition fails with ErrUnavailable, and the error's For field is the remaining
// time. Other calls pass through.
func RefuseUntil(end func() time.Time) backend.Middleware {
	return backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if left := time.Until(end()); c.Op == backend.OpAcquire && left > 0 {
			return backend.Reply{}, &backend.Error{Err: backend.ErrUnavailable, For: left}
		}
		return c.Next(ctx)
	}})
}
