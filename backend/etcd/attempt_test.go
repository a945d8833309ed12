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

// A write fails if the revocation of its etcd lease overtakes it, and etcd's client logs that.
func TestCleanUpWaitsBrieflyForAnAbandonedWrite(t *testing.T) {
	const late = 100 * time.Millisecond
	for name, c := range map[string]struct {
		writeTakes, patience, wantWait time.Duration
		wantRevocations                int64
	}{
		"the write is late":     {late, time.Hour, late, 1},
		"the member is silent":  {time.Hour, time.Hour, abandonedRequestTimeout / 4, 1},
		"the clean-up gives up": {time.Hour, late, late, 0},
	} {
		runInBubble(t, name, func(t *testing.T) {
			caller, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			began := time.Now()
			server := &fakeEtcdServer{answer: func(ctx context.Context, n int) error {
				if n == 0 {
					giveUp()
					return pauseFor(ctx, c.writeTakes)
				}
				wantEqual(t, "the time until the revocation", time.Since(began), c.wantWait)
				return nil
			}}
			b := &Backend{cluster: server.connect(t, "a")}
			a := b.beginCall(backend.Lease{Key: "key", Owner: "owner"})
			a.lease = lease{id: 1}
			_, err := a.create(caller, false)
			wantErrorIs(t, "the write", err, backend.ErrUnavailable)
			wantEqual(t, "the caller's time", time.Since(began), 0)

			ctx, cancel := context.WithTimeout(t.Context(), c.patience)
			defer cancel()
			err = a.cleanUp(ctx, nil)
			wantErrorIs(t, "the clean-up", err, ctx.Err())
			wantEqual(t, "the clean-up's time", time.Since(began), c.wantWait)
			wantEqual(t, "the revocations", server.requests.Load()-1, c.wantRevocations)
		})
	}
}
