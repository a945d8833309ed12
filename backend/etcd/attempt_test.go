package etcd

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Release gives up after a permanent error, so an error that a retry could fix must not count as
// permanent.
func TestIsPermanentErrorExcludesOutagesAndEndedContexts(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	wantEqual(t, "a format", isPermanentError(t.Context(), ErrFormat), true)
	wantEqual(t, "no error", isPermanentError(t.Context(), nil), false)
	wantEqual(t, "an outage", isPermanentError(t.Context(), errStaleMember), false)
	wantEqual(t, "an ended context", isPermanentError(ended, ended.Err()), false)
}

// An attempt records that a Release got no reply. If the backend forgot the attempt, the delayed
// Release could delete the entry after a later renewal. So the backend must keep the attempt for as
// long as the lease may last.
func TestAttemptIsRememberedWhileItsLeaseMayLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, owners := new(Backend), 0
		call := func() backend.Lease {
			owners++
			l := backend.Lease{Key: "key", Owner: strconv.Itoa(owners), TTL: time.Hour}
			a := b.beginCall(l)
			a.entry, a.writeInDoubt = new(entry), true
			a.endCall(l)
			return l
		}
		isRememberedAfter := func(d time.Duration) bool {
			l := call()
			time.Sleep(d)
			// Add enough attempts to trigger the removal of old ones.
			for range 2*owners + 100 {
				call()
			}
			return b.beginCall(l).writeInDoubt
		}
		wantEqual(t, "a term and a late renewal", isRememberedAfter(2*time.Hour), true)
		wantEqual(t, "much later", isRememberedAfter(3*time.Hour), false)
	})
}
