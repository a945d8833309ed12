package etcd_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// fixture has two backends that share a unique prefix. Only the requests of b go through the
// interceptor.
type fixture struct {
	*interceptor
	prefix  string
	b, peer *etcd.Backend
}

func newFixture(t *testing.T, c *etcdtest.Cluster) fixture {
	s := fixture{interceptor: newInterceptor(t, c.Endpoints()), prefix: rand.Text() + "/"}
	o := etcd.Options{Prefix: s.prefix, Timeout: time.Minute}
	s.b, s.peer = newBackend(t, s.client, o), newBackend(t, c.Client(t), o)
	return s
}

// TestBackendOnOneMember runs the tests that can share a server.
func TestBackendOnOneMember(t *testing.T) {
	t.Parallel()
	c := etcdtest.Start(t, etcdtest.Options{})
	for name, test := range map[string]func(*testing.T, fixture){
		"LateAcquire": testLateAcquire, "LateTransfer": testLateTransfer, "LateRelease": testLateRelease,
		"LostReplies": testLostReplies, "RevokedAfterLostReply": testRevokedAfterLostReply, "StaleLeader": testStaleLeader,
		"SpareLeaseIsRenewed": testSpareLeaseIsRenewed, "SpareLeaseIsGone": testSpareLeaseIsGone, "ShorterTerm": testShorterTerm,
		"Order": testWaitersAreServedInOrder, "CancelledWatch": testCancelledWatch, "SilentWatch": testSilentWatch, "LongWait": testLongWait,
		"DeletedWaiter": testDeletedWaiter, "LargestToken": testLargestToken, "RaiseOfAnotherKey": testRaisingAnotherKeysTokenHasNoEffect,
		"Format": testFormat, "LaterFormat": testUnknownFormatIsRefused, "Requests": testRequestCounts, "ListPages": testListPages,
		"FreshSpareLease": testReusedLeaseShortensTerm, "LateRevocation": testLateRevocation, "SlowPark": testParkSurvivesResentWrites,
		"SilentStream": testSilentStream, "ReleaseSentAgain": testReleaseSentAgain, "UnlockSentAgain": testUnlockSentAgain,
		"Escaping": testEscaping, "ClientRepeats": testClientRetryLeavesNoEntry, "RenewalOutlastsPark": testRenewalOutlastsPark,
		"HolderJoinsItsQueue": testWaitByTheHolderReturnsItsGrant, "SlotOfARevokedHolder": testSlotOfARevokedHolder, "LateRebind": testDelayedWaiterRenewalAfterGrant,
		"ReleasedClients": testInteropWithOldClients, "ThousandReaders": testThousandReaders, "ReadersEnterTogether": testReadersEnterTogether,
		"RevokedReadersKeepNewOnesOut": testRevokedReadersKeepNewOnesOut, "DeletedReaderIsNotGranted": testDeletedReaderIsNotGranted,
		"LateReader": testLateReader, "ReaderCostsWhatAWriterDoes": testReaderCostsWhatAWriterDoes, "OldestReaderIsDescribed": testOldestReaderIsDescribed,
		"SessionReadsUnderOneLease": testSessionReadsUnderOneLease, "ReadersTokens": testReadersTokens, "EarlierRevokeEndsNoReader": testRevokeDoesNotAffectLaterReaders,
		"RefusalSaysThatReadersHold": testErrHeldReportsWhetherReadersHold, "EntryOnAnotherLease": testEntryOnAnotherLease, "WaitForLongerTerm": testWaitForLongerTerm,
		"OvertakenRebind": testDelayedWaiterRenewalBeforeGrant, "WaiterDeletedUnseen": testWaiterDeletedWithoutAWatchEvent, "ParksWithinTheTerm": testParkShorterThanTerm,
		"RevokeOfAPark": testRevokeOfAParkedLock, "SpentMarksOutlastTheTerm": testTombstonesOutlastTheTerm,
		"ReadersEndDuringRevoke": testReadersEndDuringRevoke, "TransferOfTheLargestToken": testTransferOfTheLargestToken, "LostReaderWaitsAgain": testLostReaderWaitsAgain,
		"ReaderFinishesARevoke": testReaderFinishesARevoke, "SpareLeaseAfterFailedRenewal": testSpareLeaseAfterFailedRenewal,
		"ReleaseOfAnUnknownOwner": testReleaseOfAnUnknownOwner, "ClockAfterAnOldGrant": testTokenFollowsClockAfterARepeatedGrant,
		"TokensCatchUpWithTheClock": testTokensCatchUpWithTheClock,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newFixture(t, c))
		})
	}
}

// withRevisionTokens returns a copy of the fixture whose backends use etcd revisions as tokens.
func (s fixture) withRevisionTokens(t *testing.T) fixture {
	o := etcd.Options{Prefix: s.prefix, Timeout: time.Minute, NoClockTokens: true}
	s.b, s.peer = newBackend(t, s.client, o), newBackend(t, s.client, o)
	return s
}

func (s fixture) wantNoKeys(t *testing.T) {
	t.Helper()
	if keys := storedKeys(t, s.client, s.prefix+"locks/"); len(keys) > 0 {
		t.Errorf("got the keys %v, want none", keys)
	}
}

func testLateAcquire(t *testing.T, s fixture) {
	for _, verb := range []func(context.Context, backend.Lease) (backend.Lease, error){s.b.Acquire, s.b.Wait} {
		for _, end := range []string{"released", "granted", "refused"} {
			// Leave a spare etcd lease for the next call to reuse.
			must(t, s.b.Release(t.Context(), mustAcquire(t, s.b, newLease("key", longTTL))))
			want := newLease("key", longTTL)
			s.delayWrite.Store(true)
			_, err := verb(t.Context(), want)
			wantError(t, "a call without an answer", err, backend.ErrUnavailable)
			switch end {
			case "released":
				must(t, s.b.Release(t.Context(), want))
			case "granted":
				must(t, s.b.Release(t.Context(), mustAcquire(t, s.b, want)))
			case "refused": // no Release follows in this case
				other := mustAcquire(t, s.peer, newLease("key", longTTL))
				_, err := s.b.Acquire(t.Context(), want)
				wantError(t, "the repeated call", err, backend.ErrHeld)
				must(t, s.peer.Release(t.Context(), other))
			}
			s.deliverDelayed(t)
			s.wantNoKeys(t)
		}
	}
}

// A member or a proxy may report a request as cancelled, so that the etcd client retries it. The
// original request can still arrive after the retry, and must then leave no queue entry. Otherwise
// later locks would reuse the entry's etcd lease, and so keep the entry alive.
func testClientRetryLeavesNoEntry(t *testing.T, s fixture) {
	s.cancelWrite.Store(true)
	must(t, s.b.Release(t.Context(), mustAcquire(t, s.b, newLease("key", longTTL))))
	s.deliverDelayed(t)
	s.wantNoKeys(t)
}

// An owner asks etcd to revoke its lease. Before that request arrives, a delayed write creates a
// queue entry on the same lease. That entry must not count as a grant.
func testLateRevocation(t *testing.T, s fixture) {
	ctx, want := t.Context(), newLease("key", longTTL)
	other := mustAcquire(t, s.peer, newLease("key", longTTL))
	s.delayWrite.Store(true)
	_, err := s.b.Acquire(ctx, want)
	wantError(t, "a call without an answer", err, backend.ErrUnavailable)
	s.delayRevoke.Store(true)
	_, err = s.b.Acquire(ctx, want)
	wantError(t, "a refusal that can't undo the first call", err, backend.ErrUnavailable)
	must(t, s.peer.Release(ctx, other))
	s.deliverDelayed(t)
	mustAcquire(t, s.b, want)
	if _, err := s.client.Revoke(ctx, clientv3.LeaseID(s.delayedRevokeID.Load())); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		must(t, err)
	}
	wantHeld(t, s.peer, "key")
}

// newResendingBackend returns a backend and its interceptor. The backend resends a failed request,
// as it does on a cluster with several members.
func (s fixture) newResendingBackend(t *testing.T, timeout time.Duration) (*etcd.Backend, *interceptor) {
	p := newInterceptor(t, append(s.client.Endpoints(), s.client.Endpoints()...))
	return newBackend(t, p.client, etcd.Options{Prefix: s.prefix, Timeout: timeout}), p
}

// Park must succeed even if each write is sent again after it has taken effect, and only the second
// reply arrives. That happens when writes take more than a tenth of Timeout, after which the
// backend resends them.
func testParkSurvivesResentWrites(t *testing.T, s fixture) {
	b, p := s.newResendingBackend(t, time.Minute)
	held := mustAcquire(t, b, newLease("key", longTTL))
	p.loseFirstReplies.Store(true)
	must(t, b.Park(t.Context(), held, time.Hour, backend.Holder{}))
	if seen, err := s.peer.Inspect(t.Context(), "key"); err != nil || !seen.Parked || seen.Left <= longTTL {
		t.Errorf("got %+v and %v, want it parked for an hour", seen, err)
	}
}

// All watches share one stream, and the member at its other end freezes. The backend must move the
// watch to a new stream.
func testSilentStream(t *testing.T, s fixture) {
	b := newBackend(t, s.client, etcd.Options{Prefix: s.prefix, Timeout: 4 * time.Second})
	var confirmed atomic.Bool
	s.onReceive(func(m any) {
		if r, ok := m.(*pb.WatchResponse); ok && r.Created {
			confirmed.Store(true)
		}
	})
	s.silentStreams.Store(1)
	mustAcquire(t, s.peer, newLease("key", longTTL))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		// Call Wait in a loop, since a stall of the machine can make a call return early.
		for want := newLease("key", longTTL); ctx.Err() == nil; {
			_, _ = b.Wait(ctx, want)
		}
	})
	eventually(t, "another stream has the watch", func() error {
		if !confirmed.Load() {
			return fmt.Errorf("%d streams, and no watch", s.streams.Load())
		}
		return nil
	})
}

// A renewal for longer than the remaining parking time must move the lock's entry to a longer etcd
// lease. Otherwise the entry would expire while the holder still relies on it.
func testRenewalOutlastsPark(t *testing.T, s fixture) {
	held := mustAcquire(t, s.b, newLease("key", longTTL))
	must(t, s.b.Park(t.Context(), held, 2*longTTL, backend.Holder{}))
	must(t, s.b.Renew(t.Context(), held))
	s.wantLockedForTerm(t, backend.Lease{Key: "key", Start: held.Start, TTL: 2 * longTTL})
	held.Start, held.TTL = time.Now(), 3*longTTL
	must(t, s.b.Renew(t.Context(), held))
	s.wantLockedForTerm(t, held)
}

// If an owner waits for a lock that it already holds, Wait must return the existing grant. The test
// acquires through s.peer, to simulate that s.b has forgotten the grant.
func testWaitByTheHolderReturnsItsGrant(t *testing.T, s fixture) {
	want := newLease("key", longTTL)
	held := mustAcquire(t, s.peer, want)
	again, err := s.b.Wait(t.Context(), want)
	if err != nil || again.Token != held.Token {
		t.Errorf("got token %d and %v, want %d", again.Token, err, held.Token)
	}
	must(t, s.b.Release(t.Context(), again))
	s.wantNoKeys(t)
}

// A revoked holder's entry stays in etcd until its term ends, so the next waiter must use a
// different etcd key.
func testSlotOfARevokedHolder(t *testing.T, s fixture) {
	held, err := s.b.Wait(t.Context(), newLease("key", longTTL))
	must(t, err)
	term := s.newestEntryLease(t)
	_, err = s.peer.Revoke(t.Context(), "key", held.Token)
	must(t, err)
	wantError(t, "Release", s.b.Release(t.Context(), held), backend.ErrLost)
	turn := startWaiter(t.Context(), t, s.b, newLease("key", longTTL))
	_, err = s.client.Revoke(t.Context(), term)
	must(t, err)
	awaitGrant(t, turn)
}

// Behind a proxy, a waiter renews its place in the queue with a write. If such a write arrives
// after the grant, it must not move the entry back to an older etcd lease.
func testDelayedWaiterRenewalAfterGrant(t *testing.T, s fixture) {
	s.imitateProxy.Store(true)
	held := mustAcquire(t, s.peer, newLease("key", longTTL))
	turn := startWaiter(t.Context(), t, s.b, newLease("key", longTTL))
	s.delayWrite.Store(true)
	eventually(t, "the waiter renews its place", func() error {
		if s.delayWrite.Load() {
			return errors.New("no write")
		}
		return nil
	})
	must(t, s.peer.Release(t.Context(), held))
	got := awaitGrant(t, turn)
	granted := s.newestEntryLease(t)
	s.deliverDelayed(t)
	if now := s.newestEntryLease(t); now != granted {
		t.Errorf("the entry has moved from the lease %x to %x", granted, now)
	}
	s.wantLockedForTerm(t, got)
}

func testLateTransfer(t *testing.T, s fixture) {
	from, to := mustAcquire(t, s.peer, newLease("key", longTTL)), newLease("key", longTTL)
	s.delayWrite.Store(true)
	_, err := s.b.Transfer(t.Context(), from, to)
	wantError(t, "Transfer", err, backend.ErrUnavailable)
	must(t, s.b.Release(t.Context(), to))
	s.deliverDelayed(t)
	must(t, s.peer.Renew(t.Context(), from))
}

// A delayed Release request must not free a lock that was renewed in the meantime. The case
// "forgotten" acquires through s.peer, so that s.b does not know the lease. A backend really
// forgets a lease when the lock stays parked for a long time.
func testLateRelease(t *testing.T, s fixture) {
	for key, granter := range map[string]*etcd.Backend{"known": s.b, "forgotten": s.peer} {
		held := mustAcquire(t, granter, newLease(key, longTTL))
		s.delayWrite.Store(true)
		wantError(t, "Release", s.b.Release(t.Context(), held), backend.ErrUnavailable)
		must(t, s.b.Renew(t.Context(), held))
		s.deliverDelayed(t)
		wantHeld(t, s.peer, key)
	}
}

// If the lock's stored data is unreadable, Release must fail, unless it is certain that the owner
// has no entry in the queue.
func testReleaseOfAnUnknownOwner(t *testing.T, s fixture) {
	ctx, want := t.Context(), newLease("key", longTTL)
	mustAcquire(t, s.peer, want)
	must(t, s.b.Release(ctx, want))
	s.wantNoKeys(t)

	held := mustAcquire(t, s.peer, newLease("key", longTTL))
	_, err := s.client.Put(ctx, s.prefix+"offset", "hello")
	must(t, err)
	wantError(t, "Release of a grant", s.b.Release(ctx, held), etcd.ErrFormat)
	must(t, s.b.Release(ctx, newLease("key", longTTL)))
}

// A backend normally raises tokens to the current time at its first grant. But if that first
// Acquire is for an owner that already holds the key, the token must stay the same. The backend
// must then raise tokens at its next new grant.
func testTokenFollowsClockAfterARepeatedGrant(t *testing.T, s fixture) {
	began, want := backend.Token(time.Now().UnixMicro()), newLease("key", longTTL)
	want.Token = 1 << 40
	old := mustAcquire(t, s.withRevisionTokens(t).b, want)
	again := mustAcquire(t, s.b, want)
	must(t, s.b.Release(t.Context(), again))
	if next := mustAcquire(t, s.b, newLease("key", longTTL)); again.Token != old.Token || next.Token < began {
		t.Errorf("got the tokens %d and %d, want %d and at least %d", again.Token, next.Token, old.Token, began)
	}
}

// Release sends its request again if the first copy gets no answer. If the second copy finds that
// another owner has the key, Release returns ErrLost. The error must say whether the first copy may
// have freed the key.
func testReleaseSentAgain(t *testing.T, s fixture) {
	ctx := t.Context()
	b, p := s.newResendingBackend(t, time.Minute)
	for key, c := range map[string]struct {
		takeAway     func(held backend.Lease)
		mayHaveFreed bool
	}{
		"deleted": {takeAway: func(held backend.Lease) {
			_, err := s.client.Delete(ctx, s.prefix+"locks/deleted/", clientv3.WithPrefix())
			must(t, err)
			mustAcquire(t, s.peer, newLease(held.Key, longTTL))
		}, mayHaveFreed: true},
		"revoked": {takeAway: func(held backend.Lease) {
			_, err := s.peer.Revoke(ctx, held.Key, held.Token)
			must(t, err)
		}, mayHaveFreed: false},
		"transferred": {takeAway: func(held backend.Lease) {
			_, err := s.peer.Transfer(ctx, held, newLease(held.Key, longTTL))
			must(t, err)
		}, mayHaveFreed: false},
	} {
		held := mustAcquire(t, b, newLease(key, longTTL))
		c.takeAway(held)
		p.loseReply.Store(true)
		if err := b.Release(ctx, held); !errors.Is(err, backend.ErrLost) || backend.SentAgain(err) != c.mayHaveFreed {
			t.Errorf("%s: got %v with SentAgain %t, want ErrLost with %t", key, err, backend.SentAgain(err), c.mayHaveFreed)
		}
		wantHeld(t, s.peer, key)
	}
}

// The client sends its release request twice. The first copy frees the key for the waiter, so the
// second copy finds the key held by that waiter. Unlock must not report a loss.
func testUnlockSentAgain(t *testing.T, s fixture) {
	b, p := s.newResendingBackend(t, time.Minute)
	h, err := newSession(t, b, &mutex.Options{TTL: longTTL}).Mutex("key").Hold(t.Context())
	must(t, err)
	turn := startWaiter(t.Context(), t, s.peer, newLease("key", longTTL))
	p.loseFirstReplies.Store(true)
	must(t, h.Unlock(t.Context()))
	awaitGrant(t, turn)
}

func testLostReplies(t *testing.T, s fixture) {
	ctx := t.Context()
	twice := func(what string, call func() error) {
		t.Helper()
		s.loseReply.Store(true)
		wantError(t, what, call(), backend.ErrUnavailable)
		wantError(t, what+", repeated", call(), nil)
	}
	from, to := mustAcquire(t, s.peer, newLease("key", longTTL)), newLease("key", longTTL)
	var held backend.Lease
	twice("Transfer", func() (err error) { held, err = s.b.Transfer(ctx, from, to); return err })
	if held.Token <= from.Token {
		t.Errorf("Transfer: got token %d, want more than %d", held.Token, from.Token)
	}
	twice("Park", func() error { return s.b.Park(ctx, held, time.Hour, backend.Holder{}) })
	twice("Describe", func() error { return s.b.Describe(ctx, held, backend.Holder{Label: "label"}) })
	twice("Revoke", func() error { _, err := s.b.Revoke(ctx, "key", held.Token); return err })
	if seen, err := s.peer.Inspect(ctx, "key"); err != nil || !seen.Revoked || seen.Parked || seen.Left > longTTL+time.Second {
		t.Errorf("Inspect: got %+v and %v, want it revoked for the rest of the term", seen, err)
	}
}

// After a lost reply, a holder normally cleans up by revoking its etcd lease. It must not do so if
// an operator has revoked its lock, since the key has to stay locked until the term ends.
func testRevokedAfterLostReply(t *testing.T, s fixture) {
	want := newLease("key", longTTL)
	s.loseReply.Store(true)
	_, err := s.b.Acquire(t.Context(), want)
	wantError(t, "Acquire", err, backend.ErrUnavailable)
	held := mustAcquire(t, s.b, want)
	_, err = s.peer.Revoke(t.Context(), "key", held.Token)
	must(t, err)
	wantError(t, "Renew", s.b.Renew(t.Context(), held), backend.ErrLost)
	must(t, s.b.Close(t.Context()))
	wantHeld(t, s.peer, "key")
}

func testStaleLeader(t *testing.T, s fixture) {
	held := mustAcquire(t, s.b, newLease("held", longTTL))
	must(t, s.b.Release(t.Context(), mustAcquire(t, s.b, newLease("free", longTTL))))
	time.Sleep(time.Second) // age the spare lease, so that it needs a keep-alive
	s.onReceive(func(m any) {
		if r, ok := m.(*pb.LeaseKeepAliveResponse); ok {
			r.Header.RaftTerm--
		}
	})
	wantError(t, "Renew", s.b.Renew(t.Context(), held), backend.ErrUnavailable)
	_, err := s.b.Acquire(t.Context(), newLease("free", longTTL))
	wantError(t, "Acquire with a spare lease", err, backend.ErrUnavailable)
	s.onReceive(nil)
	must(t, s.b.Renew(t.Context(), held))
}

// wantLockedForTerm checks that the cluster keeps the key locked for as long as its holder relies
// on it.
func (s fixture) wantLockedForTerm(t *testing.T, held backend.Lease) {
	t.Helper()
	seen, err := s.peer.Inspect(t.Context(), held.Key)
	if relies := time.Until(held.Start.Add(held.TTL)); err != nil || seen.Left < relies {
		t.Errorf("got %v left and %v, want at least %v", seen.Left, err, relies)
	}
}

func testSpareLeaseIsRenewed(t *testing.T, s fixture) {
	must(t, s.b.Release(t.Context(), mustAcquire(t, s.b, newLease("key", longTTL))))
	time.Sleep(2100 * time.Millisecond)
	s.wantLockedForTerm(t, mustAcquire(t, s.b, newLease("key", longTTL)))
}

// If Acquire reuses a spare etcd lease without sending a keep-alive, it must shorten the granted
// term by the time that the lease has already run.
func testReusedLeaseShortensTerm(t *testing.T, s fixture) {
	first := mustAcquire(t, s.b, newLease("key", longTTL))
	ends := time.Now().Add(longTTL)
	must(t, s.b.Release(t.Context(), first))
	time.Sleep(100 * time.Millisecond)
	s.otherRequests.Store(0)
	got := mustAcquire(t, s.b, newLease("key", longTTL))
	if over := got.Start.Add(got.TTL).Sub(ends); s.otherRequests.Load() == 0 && over > 0 || got.TTL < longTTL*49/50 {
		t.Errorf("got a term of %v that ends %v after its lease, want most of %v and no later", got.TTL, over, longTTL)
	}
}

// newestEntryLease returns the etcd lease of the newest entry.
func (s fixture) newestEntryLease(t *testing.T) clientv3.LeaseID {
	t.Helper()
	resp, err := s.client.Get(t.Context(), s.prefix+"locks/", clientv3.WithLastCreate()...)
	must(t, err)
	return clientv3.LeaseID(resp.Kvs[0].Lease)
}

func testSpareLeaseIsGone(t *testing.T, s fixture) {
	held := mustAcquire(t, s.b, newLease("key", longTTL))
	id := s.newestEntryLease(t)
	must(t, s.b.Release(t.Context(), held))
	_, err := s.client.Revoke(t.Context(), id)
	must(t, err)
	mustAcquire(t, s.b, newLease("key", longTTL))
	wantHeld(t, s.peer, "key")
}

// If a holder renews with a shorter TTL than it was granted, the backend must not keep prolonging
// the original, longer etcd lease.
func testShorterTerm(t *testing.T, s fixture) {
	held := mustAcquire(t, s.b, newLease("key", longTTL+2*time.Second))
	shorter, granted := held, time.Now()
	for shorter.TTL = longTTL; time.Since(granted) < 2200*time.Millisecond; time.Sleep(200 * time.Millisecond) {
		shorter.Start = time.Now()
		must(t, s.b.Renew(t.Context(), shorter))
		s.wantLockedForTerm(t, held)
		s.wantLockedForTerm(t, shorter)
	}
	must(t, s.b.Renew(t.Context(), shorter))
	if resp, err := s.client.TimeToLive(t.Context(), s.newestEntryLease(t)); err != nil || resp.GrantedTTL != int64(longTTL.Seconds()) {
		t.Errorf("got %+v and %v, want a lease of %v", resp, err, longTTL)
	}
}

// Waiters must get the lock in order. The test queues more waiters than the backend's
// queueFrontSize. Meanwhile some waiters give up, holders raise their tokens, and etcd's history is
// compacted.
func testWaitersAreServedInOrder(t *testing.T, s fixture) {
	ctx := t.Context()
	held := mustAcquire(t, s.b, newLease("key", longTTL))
	var turns []<-chan waitResult
	var giveUp []func()
	for i := range 24 {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		want := newLease("key", longTTL)
		done := startWaiter(ctx, t, s.b, want)
		if i%5 != 2 {
			turns = append(turns, done)
			continue
		}
		giveUp = append(giveUp, func() {
			cancel()
			wantError(t, "a cancelled Wait", (<-done).err, context.Canceled)
			must(t, s.b.Release(t.Context(), want))
		})
	}
	for _, f := range giveUp {
		f()
	}
	for i, turn := range turns {
		if i%3 == 0 {
			held.Token += 1000
			held = mustAcquire(t, s.b, held)
			now, err := s.client.Get(ctx, "any")
			must(t, err)
			_, err = s.client.Compact(ctx, now.Header.Revision)
			must(t, err)
		}
		for j, later := range turns[i:] {
			if len(later) > 0 {
				t.Fatalf("waiter %d returned before its turn: %+v", i+j, <-later)
			}
		}
		must(t, s.b.Release(ctx, held))
		next := awaitGrant(t, turn)
		if next.Token <= held.Token {
			t.Fatalf("waiter %d: got token %d, want more than %d", i, next.Token, held.Token)
		}
		held = next
	}
}

func testCancelledWatch(t *testing.T, s fixture) {
	var cancelled atomic.Bool
	s.onReceive(func(m any) {
		if r, ok := m.(*pb.WatchResponse); ok && len(r.Events) > 0 { // simulate a compaction
			r.Canceled, r.CompactRevision, r.Events = true, r.Header.Revision, nil
			cancelled.Store(true)
		}
	})
	held := mustAcquire(t, s.peer, newLease("key", longTTL))
	turn := startWaiter(t.Context(), t, s.b, newLease("key", longTTL))
	eventually(t, "a watch is cancelled", func() error {
		ctx, cancel := context.WithCancel(t.Context())
		want := newLease("key", longTTL)
		done := startWaiter(ctx, t, s.peer, want)
		cancel()
		<-done
		if err := s.peer.Release(t.Context(), want); err != nil || cancelled.Load() {
			return err
		}
		return errors.New("none is")
	})
	must(t, s.peer.Release(t.Context(), held))
	awaitGrant(t, turn)
}

func testSilentWatch(t *testing.T, s fixture) {
	watching := make(chan struct{}, 100)
	s.onReceive(func(m any) {
		if r, ok := m.(*pb.WatchResponse); ok {
			r.Events = nil
			watching <- struct{}{}
		}
	})
	held := mustAcquire(t, s.peer, newLease("key", longTTL))
	turn := startWaiter(t.Context(), t, s.b, newLease("key", longTTL))
	<-watching
	// Delay the release: the waiter may still read the queue after its watch has started, and would
	// see the release that way.
	time.Sleep(200 * time.Millisecond)
	must(t, s.peer.Release(t.Context(), held))
	awaitGrant(t, turn)
}

// A waiter must keep its place in the queue even if it waits for longer than its own TTL. If the
// machine stalls for a whole TTL, the test tries again with a longer TTL.
func testLongWait(t *testing.T, s fixture) {
	for ttl := 4 * time.Second; ttl < time.Minute; ttl *= 3 {
		held := mustAcquire(t, s.peer, newLease(ttl.String(), 2*longTTL))
		turn := make(chan waitResult, 1)
		go func() {
			got, err := s.b.Wait(t.Context(), newLease(held.Key, ttl))
			turn <- waitResult{got, err}
		}()
		time.Sleep(ttl + time.Second)
		released := time.Now()
		must(t, s.peer.Release(t.Context(), held))
		got := <-turn
		if got.TTL == 0 {
			t.Logf("with a term of %v: no grant (%v)", ttl, got.err)
			continue
		}
		if got.Start.Before(released) || got.TTL < ttl*7/8-time.Millisecond || got.TTL > ttl {
			t.Errorf("got a term of %v from %v after the release, want most of %v from the grant", got.TTL, got.Start.Sub(released), ttl)
		}
		s.wantLockedForTerm(t, got.Lease)
		return
	}
	t.Error("the waiter lost its place each time")
}

func testDeletedWaiter(t *testing.T, s fixture) {
	mustAcquire(t, s.peer, newLease("key", longTTL))
	turn := startWaiter(t.Context(), t, s.b, newLease("key", longTTL))
	_, err := s.client.Revoke(t.Context(), s.newestEntryLease(t))
	must(t, err)
	if r := <-turn; r.err != nil || r.TTL != 0 {
		t.Errorf("got %+v, want a hint", r)
	}
}

func testLargestToken(t *testing.T, s fixture) {
	want := newLease("key", longTTL)
	want.Token = backend.MaxToken
	held := mustAcquire(t, s.b, want)
	if held.Token != backend.MaxToken {
		t.Errorf("got token %d, want %d", held.Token, backend.MaxToken)
	}
	must(t, s.b.Renew(t.Context(), held))
	must(t, s.b.Release(t.Context(), held))
	want = newLease("key", longTTL)
	if got, err := s.peer.Acquire(t.Context(), want); err == nil || !strings.Contains(err.Error(), "no token is left") {
		t.Errorf("the next Acquire: got token %d and %v, want that no token is left", got.Token, err)
	}
	must(t, s.peer.Release(t.Context(), want))
	if got := mustAcquire(t, s.peer, newLease("other", longTTL)); int64(got.Token) > time.Now().Add(time.Hour).UnixMicro() {
		t.Errorf("another key: got token %d, want the time", got.Token)
	}
}

func testRaisingAnotherKeysTokenHasNoEffect(t *testing.T, s fixture) {
	want := newLease("key", longTTL)
	held := mustAcquire(t, s.b, want)
	other := newLease("other", longTTL)
	other.Token = held.Token + 1<<40
	mustAcquire(t, s.b, other)
	seen, err := s.peer.Inspect(t.Context(), "key")
	if again := mustAcquire(t, s.b, want); err != nil || again.Token != held.Token || seen.Token != held.Token {
		t.Errorf("got token %d, and %d from Inspect (%v), want still %d", again.Token, seen.Token, err, held.Token)
	}
}

// Escaping is part of the stored format: a client that escaped names differently would not exclude
// the others.
func testEscaping(t *testing.T, s fixture) {
	mustAcquire(t, s.b, newLease("aZ9-._~$&+:=@ !\"#%'()*,/;<>?[\\]^`{|}\x7f\xffä", longTTL))
	const want = "aZ9-._~$&+:=@%20%21%22%23%25%27%28%29%2A%2C%2F%3B%3C%3E%3F%5B%5C%5D%5E%60%7B%7C%7D%7F%FF%C3%A4/queue/"
	if keys := slices.Collect(maps.Keys(storedKeys(t, s.client, s.prefix+"locks/"))); len(keys) != 1 || !strings.HasPrefix(keys[0], want) {
		t.Errorf("got the keys %q, want one in %s", keys, want)
	}
}

// testFormat pins format 1, as doc/dev/formats/etcd.md describes it.
func testFormat(t *testing.T, s fixture) {
	s = s.withRevisionTokens(t)
	digest := func(owner string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte("a/b c\x00"+owner))) }
	first, second := digest("secret-1"), digest("secret-2")
	entry := "locks/a%2Fb%20c/queue/first"
	check := func(want map[string]string) {
		t.Helper()
		if got := storedKeys(t, s.client, s.prefix); !maps.Equal(got, want) {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	}
	from := mustAcquire(t, s.b, backend.Lease{Key: "a/b c", Owner: "secret-1", TTL: 299500 * time.Millisecond})
	check(map[string]string{entry: fmt.Sprintf(`{"v":1,"owner":%q,"ttl":300,"term":"%x"}`, first, s.newestEntryLease(t))})

	held, err := s.b.Transfer(t.Context(), from, backend.Lease{Key: "a/b c", Owner: "secret-2", TTL: longTTL, Token: from.Token + 500})
	must(t, err)
	resp, err := s.client.Get(t.Context(), s.prefix+entry)
	must(t, err)
	must(t, s.b.Park(t.Context(), held, time.Hour, backend.Holder{Host: "host"}))
	term := resp.Kvs[0].Lease
	resp, err = s.client.Get(t.Context(), s.prefix+entry)
	must(t, err)
	check(map[string]string{
		entry: fmt.Sprintf(`{"v":1,"owner":%q,"ttl":300,"term":"%x","park":"%x","token":%d,"shown":%[4]d,"holder":{"host":"host"}}`,
			second, term, resp.Kvs[0].Lease, held.Token),
		"locks/a%2Fb%20c/spent/" + first: "",
		"offset":                         "1:0000000000000500",
	})
}

func testUnknownFormatIsRefused(t *testing.T, s fixture) {
	ctx := t.Context()
	for _, c := range []struct{ key, value, says string }{
		{"offset", "2:0000000000000001", "has format 2"},
		{"offset", "hello", "was not written by distmutex"},
		{"locks/key/queue/x", `{"v":2,"term":[]}`, "has format 2"},
		{"locks/key/queue/x", "hello", "was not written by distmutex"},
	} {
		_, err := s.client.Put(ctx, s.prefix+c.key, c.value)
		must(t, err)
		_, acquireErr := s.b.Acquire(ctx, newLease("key", longTTL))
		_, waitErr := s.b.Wait(ctx, newLease("key", longTTL))
		_, inspectErr := s.b.Inspect(ctx, "key")
		_, listErr := s.b.List(ctx, "")
		for _, err := range []error{acquireErr, waitErr, inspectErr, listErr} {
			if !errors.Is(err, etcd.ErrFormat) || errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), c.says) {
				t.Errorf("with %q: got %v, want an ErrFormat that says %q", c.value, err, c.says)
			}
		}
		if c.key == "offset" {
			wantError(t, "Check", s.b.Check(ctx), etcd.ErrFormat)
		}
		_, err = s.client.Delete(ctx, s.prefix+c.key)
		must(t, err)
		s.wantNoKeys(t)
	}
}

// testRequestCounts checks the table in doc/dev/formats/etcd.md.
func testRequestCounts(t *testing.T, s fixture) {
	ctx := t.Context()
	takes := func(what string, writes, others int64, call func()) {
		t.Helper()
		s.writes.Store(0)
		s.otherRequests.Store(0)
		if call(); s.writes.Load() != writes || s.otherRequests.Load() != others {
			t.Errorf("%s: got %d writes and %d others, want %d and %d", what, s.writes.Load(), s.otherRequests.Load(), writes, others)
		}
	}
	var held backend.Lease
	first := newLease("key", longTTL)
	first.Token = backend.Token(time.Now().Add(time.Hour).UnixMicro()) // so that no stall leaves tokens behind the clock
	takes("the first lock", 3, 0, func() { held = mustAcquire(t, s.b, first) })
	takes("a renewal", 0, 2, func() { must(t, s.b.Renew(ctx, held)) })
	takes("a release", 1, 0, func() { must(t, s.b.Release(ctx, held)) })
	time.Sleep(time.Second)
	takes("a later lock", 1, 1, func() { held = mustAcquire(t, s.b, newLease("key", longTTL)) })
	takes("a description", 1, 1, func() { must(t, s.b.Describe(ctx, held, backend.Holder{})) })
	wantHeld(t, s.b, "key")
	time.Sleep(time.Second)
	takes("a refusal", 1, 1, func() { wantHeld(t, s.b, "key") })
}

func testListPages(t *testing.T, s fixture) {
	const n = 300
	for i := range n {
		mustAcquire(t, s.b, newLease(fmt.Sprintf("%03d", i), 10*longTTL))
	}
	// Add a waiter, so that this lock's entries span two of the pages that List reads.
	startWaiter(t.Context(), t, s.b, newLease("255", longTTL))
	all, err := s.peer.List(t.Context(), "")
	if must(t, err); len(all) != n || all[255].Key != "255" || all[255].Waiting != 1 || all[255].Left <= 2*longTTL {
		t.Errorf("got %d keys with %+v, want %d, and the holder of 255 with one waiter", len(all), all[min(255, len(all)-1)], n)
	}
}
