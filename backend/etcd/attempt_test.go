package etcd

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Release gives up only after an error that would come again.
func TestIsLasting(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	equal(t, "a format", isLasting(t.Context(), ErrFormat), true)
	equal(t, "no error", isLasting(t.Context(), nil), false)
	equal(t, "an outage", isLasting(t.Context(), errStaleMember), false)
	equal(t, "an ended context", isLasting(ended, ended.Err()), false)
}

// A holder that was forgotten would not know of its unanswered Release, which could then delete the
// entry after a renewal.
func TestAttemptIsRememberedWhileItsLeaseMayLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, owners := new(Backend), 0
		call := func() backend.Lease {
			owners++
			l := backend.Lease{Key: "key", Owner: strconv.Itoa(owners), TTL: time.Hour}
			a := b.begin(l)
			a.entry, a.mustWrite = new(entry), true
			a.end(l)
			return l
		}
		isRememberedAfter := func(d time.Duration) bool {
			l := call()
			time.Sleep(d)
			for range 2*owners + 100 { // enough for a sweep
				call()
			}
			return b.begin(l).mustWrite
		}
		equal(t, "a term and a late renewal", isRememberedAfter(2*time.Hour), true)
		equal(t, "much later", isRememberedAfter(3*time.Hour), false)
	})
}
