package fencing_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// The key is deleted by hand, and another owner holds it for a moment. The first owner then asks
// for a larger token within its old validity. That is a new grant, so it must get a new token.
func TestTokenRaiseAfterKeyDeletionGetsAFreshToken(t *testing.T) {
	for name, source := range map[string]fencing.Source{
		"that counts": fencing.NewCounter(0),
		"by the clock": sourceFunc(func(_ context.Context, _ string, floor fencing.Token) (fencing.Token, error) {
			time.Sleep(time.Microsecond)
			return max(floor, fencing.Token(time.Now().UnixMicro())), nil
		}),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := newTokenlessBackend()
				b := fencing.Middleware(source)(store)
				held := mustAcquire(t, b, newLease("a"))
				deleted := held
				// Simulate the deletion by a Release with the store's own token. A larger token
				// would make the store reject this owner afterwards, which a real deletion does
				// not.
				deleted.Token = 1
				mustRelease(t, store, deleted)
				time.Sleep(time.Millisecond)
				other := mustAcquire(t, b, newLease("b"))
				mustRelease(t, b, other)
				raised := held
				raised.Token++
				if got := mustAcquire(t, b, raised); got.Token <= other.Token {
					t.Errorf("raised from %d to %d, and another had %d before", held.Token, got.Token, other.Token)
				}
			})
		})
	}
}

// An Acquire that raises the token must not shorten the lease. The layer sends such an Acquire to
// the backend as a Renew, and a Renew with a shorter TTL could shorten the lease. So the Renew must
// use the original, longer TTL.
func TestRaisingTheTokenDoesNotShortenTheLease(t *testing.T) {
	store := backendtest.New(newTokenlessBackend())
	b := fencing.Middleware(fencing.NewCounter(0))(store)
	raised := mustAcquire(t, b, newLease("a"))
	raised.Token++
	raised.TTL = testTTL / 10
	wantToken(t, "raised", mustAcquire(t, b, raised), raised.Token)
	renewals := store.Calls(backendtest.Renew)
	if got := renewals[len(renewals)-1].Lease.TTL; got != testTTL {
		t.Errorf("renewed for %v, want the %v of the grant", got, testTTL)
	}
}
