package etcd_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// These tests check that each etcd lease lasts as long as somebody relies on it.

// grantedTTL returns the length of an etcd lease.
func (s fixture) grantedTTL(t *testing.T, id clientv3.LeaseID) time.Duration {
	t.Helper()
	resp, err := s.client.TimeToLive(t.Context(), id)
	must(t, err)
	return time.Duration(resp.GrantedTTL) * time.Second
}

// termAndParkLeases returns the holder's two etcd leases: the lease for its term, and the lease
// that Park created.
func (s fixture) termAndParkLeases(t *testing.T) (term, park clientv3.LeaseID) {
	t.Helper()
	resp, err := s.client.Get(t.Context(), s.prefix+"locks/key/queue/", clientv3.WithFirstCreate()...)
	must(t, err)
	var record struct{ Term, Park string }
	must(t, json.Unmarshal(resp.Kvs[0].Value, &record))
	parse := func(hex string) clientv3.LeaseID {
		id, err := strconv.ParseInt(hex, 16, 64)
		must(t, err)
		return clientv3.LeaseID(id)
	}
	return parse(record.Term), parse(record.Park)
}

// The test acquires through s.peer, to simulate that s.b has forgotten the grant. When s.b repeats
// the Acquire, it creates a new etcd lease, but finds the lock's entry on the old lease. A
// keep-alive prolongs only one of the two leases, yet each grant must last its whole term.
func testEntryOnAnotherLease(t *testing.T, s fixture) {
	want := newLease("key", longTTL)
	mustAcquire(t, s.peer, want)
	// Age the etcd lease enough that a shortened term would show despite Inspect's rounding.
	time.Sleep(2100 * time.Millisecond)
	want.Start = time.Now()
	held := mustAcquire(t, s.b, want)
	s.wantLockedForTerm(t, held)

	time.Sleep(2100 * time.Millisecond)
	must(t, errors.Join(s.b.Renew(t.Context(), held), s.b.Release(t.Context(), held)))
	// This grant reuses the etcd lease that was never kept alive.
	s.wantLockedForTerm(t, mustAcquire(t, s.b, newLease("key", longTTL)))
}

// After Release, the backend keeps the etcd lease for reuse. The lease's age must count from the
// last successful keep-alive, not from a failed one.
func testSpareLeaseAfterFailedRenewal(t *testing.T, s fixture) {
	held := mustAcquire(t, s.b, newLease("key", longTTL))
	time.Sleep(2100 * time.Millisecond)
	s.dropKeepAlive.Store(true)
	wantError(t, "Renew", s.b.Renew(t.Context(), held), backend.ErrUnavailable)
	must(t, s.b.Release(t.Context(), held))
	s.wantLockedForTerm(t, mustAcquire(t, s.b, newLease("key", longTTL)))
}

// A waiter that joined the queue with a short term, and then asks for a longer term, must get the
// longer term. Extending the term takes extra requests after the waiter's turn has come. The test
// also covers the case that the waiter's queue entry expires before those requests arrive.
func testWaitForLongerTerm(t *testing.T, s fixture) {
	for _, ends := range []bool{false, true} {
		held, want := mustAcquire(t, s.peer, newLease("key", longTTL)), newLease("key", longTTL)
		ctx, cancel := context.WithCancel(t.Context())
		first := startWaiter(ctx, t, s.b, want)
		cancel()
		wantError(t, "a cancelled Wait", (<-first).err, context.Canceled)
		term := s.newestEntryLease(t)
		operator := newInterceptor(t, s.client.Endpoints()).client
		release := sync.OnceValue(func() error { return s.peer.Release(t.Context(), held) })
		endTerm := sync.OnceValue(func() error { _, err := operator.Revoke(t.Context(), term); return err })
		s.onReceive(func(m any) {
			var err error
			switch r := m.(type) {
			case *pb.LeaseKeepAliveResponse:
				err = release()
			case *pb.TxnResponse:
				// Revoke the waiter's etcd lease once the waiter has read that it is alone in the
				// queue.
				if ends && r.Responses[0].GetResponseRange().GetCount() == 1 && len(r.Responses) == 5 {
					err = endTerm()
				}
			}
			if err != nil {
				t.Error(err)
			}
		})
		want.TTL = 2 * longTTL
		got, err := s.b.Wait(t.Context(), want)
		s.onReceive(nil)
		if err != nil || ends && got.TTL != 0 || !ends && got.TTL < want.TTL*7/8 {
			t.Fatalf("with an entry that ends: %t: got a term of %v and %v", ends, got.TTL, err)
		}
		if !ends {
			s.wantLockedForTerm(t, got)
			must(t, s.b.Release(t.Context(), got))
		}
	}
}

// Behind a proxy, each renewal of a waiter's queue entry is a write that moves the entry to a new
// etcd lease. If one such write is delayed until just before the next write, the entry ends up on
// the older of the two leases. The granted term must then count from the start of that older lease.
func testDelayedWaiterRenewalBeforeGrant(t *testing.T, s fixture) {
	ctx := t.Context()
	s.imitateProxy.Store(true)
	held := mustAcquire(t, s.peer, newLease("key", longTTL))
	other := pb.NewKVClient(newInterceptor(t, s.client.Endpoints()).client.ActiveConnection())
	var made sync.Map // maps each etcd lease ID to the time when etcd's grant of it arrived
	s.onReceive(func(m any) {
		granted, ok := m.(*pb.LeaseGrantResponse)
		if !ok {
			return
		}
		made.Store(clientv3.LeaseID(granted.ID), time.Now())
		for _, late := range s.delayed { // safe, since the hook runs under the interceptor's mutex
			_, err := other.Txn(ctx, late)
			if err := errors.Join(err, s.peer.Release(ctx, held)); err != nil {
				t.Error(err)
			}
		}
		s.delayed = nil
	})
	turn := startWaiter(ctx, t, s.b, newLease("key", longTTL))
	s.delayWrite.Store(true)
	got := awaitGrant(t, turn)
	began, _ := made.Load(s.newestEntryLease(t))
	if over := got.Start.Add(got.TTL).Sub(began.(time.Time).Add(longTTL)); over > 0 {
		t.Errorf("the term ends %v after its etcd lease", over)
	}
}

// The watch delivers no events, so the waiter notices that its queue entry was deleted only when it
// tries to renew the entry.
func testWaiterDeletedWithoutAWatchEvent(t *testing.T, s fixture) {
	s.silentStreams.Store(1 << 30)
	testDeletedWaiter(t, s)
}

// If a lock is parked for less than its term, its entry must stay on the term's etcd lease. The
// parking time is then recorded only in the entry's value.
func testParkShorterThanTerm(t *testing.T, s fixture) {
	held := mustAcquire(t, s.b, newLease("key", 10*longTTL))
	for _, c := range []struct{ park, want time.Duration }{{2 * longTTL, 2 * longTTL}, {longTTL, 2 * longTTL}, {3 * longTTL, 3 * longTTL}} {
		must(t, s.b.Park(t.Context(), held, c.park, backend.Holder{}))
		if _, park := s.termAndParkLeases(t); s.grantedTTL(t, park) != c.want {
			t.Errorf("after a Park for %v: got a park of %v, want %v", c.park, s.grantedTTL(t, park), c.want)
		}
		s.wantLockedForTerm(t, held)
	}
	wantParked := func(want bool) {
		t.Helper()
		if seen, err := s.peer.Inspect(t.Context(), "key"); err != nil || !seen.Held || seen.Parked != want {
			t.Errorf("got %+v and %v, want it held with Parked = %t", seen, err, want)
		}
	}
	wantParked(true)
	_, park := s.termAndParkLeases(t)
	_, err := s.client.Revoke(t.Context(), park)
	must(t, err)
	wantParked(false)
	for _, d := range []time.Duration{20 * longTTL, 30 * longTTL} { // beyond the term
		parked := backend.Lease{Key: "key", Start: time.Now(), TTL: d}
		must(t, s.b.Park(t.Context(), held, d, backend.Holder{}))
		s.wantLockedForTerm(t, parked)
	}
}

// Revoking a parked lock cancels the parking time. The lock must stay taken for the rest of the
// holder's term, and the waiter must keep its place.
func testRevokeOfAParkedLock(t *testing.T, s fixture) {
	ctx := t.Context()
	for _, termIsOver := range []bool{false, true} {
		held := mustAcquire(t, s.b, newLease("key", longTTL))
		must(t, s.b.Park(ctx, held, time.Hour, backend.Holder{}))
		term, park := s.termAndParkLeases(t)
		turn := startWaiter(ctx, t, s.b, newLease("key", longTTL))
		endTerm := func() {
			_, err := s.client.Revoke(ctx, term)
			must(t, err)
		}
		if termIsOver {
			endTerm()
		}
		_, err := s.peer.Revoke(ctx, "key", held.Token+1)
		wantError(t, "Revoke with another token", err, backend.ErrLost)
		left, err := s.peer.Revoke(ctx, "key", held.Token)
		must(t, err)
		if relies := time.Until(held.Start.Add(held.TTL)); termIsOver && left != 0 || !termIsOver && (left < relies || left > longTTL+time.Second) {
			t.Errorf("got %v left of a term that is over: %t", left, termIsOver)
		}
		if s.grantedTTL(t, park) > 0 {
			t.Error("the park's etcd lease is left")
		}
		if !termIsOver {
			wantHeld(t, s.peer, "key")
			endTerm()
		}
		must(t, s.b.Release(ctx, awaitGrant(t, turn)))
		_, err = s.peer.Revoke(ctx, "key", held.Token)
		wantError(t, "Revoke of a free key", err, backend.ErrLost)
		_, err = s.b.Acquire(ctx, held)
		wantError(t, "the revoked owner's Acquire of a free key", err, backend.ErrHeld)
	}
}

// A revoked or transferred owner may retry its request until its term is over. The tombstone (a
// "spent" key) that rejects such a retry must therefore outlast the term.
func testTombstonesOutlastTheTerm(t *testing.T, s fixture) {
	ctx := t.Context()
	first := mustAcquire(t, s.b, newLease("other", 2*longTTL))
	transferred, err := s.b.Transfer(ctx, first, newLease("other", longTTL))
	must(t, err)
	_, err = s.peer.Revoke(ctx, "other", transferred.Token)
	must(t, err)
	short, longer := newReader(), newReader()
	longer.TTL = 3 * longTTL
	mustAcquire(t, s.b, short)
	_, err = s.peer.Revoke(ctx, "key", mustAcquire(t, s.b, longer).Token)
	must(t, err)

	terms := map[string]time.Duration{}
	for _, l := range []backend.Lease{first, transferred, short, longer} {
		terms[fmt.Sprintf("%.16x", sha256.Sum256([]byte(l.Key+"\x00"+l.Owner)))] = l.TTL
	}
	resp, err := s.client.Get(ctx, s.prefix+"locks/", clientv3.WithPrefix())
	must(t, err)
	marks := 0
	for _, kv := range resp.Kvs {
		if _, owner, ok := strings.Cut(string(kv.Key), "/spent/"); ok {
			marks++
			if got := s.grantedTTL(t, clientv3.LeaseID(kv.Lease)); got < terms[owner]+time.Minute {
				t.Errorf("%s lasts %v, want a minute more than %v", kv.Key, got, terms[owner])
			}
		}
	}
	if marks != 4 {
		t.Errorf("got %d marks, want 4", marks)
	}
}

// Once Revoke has flagged the readers as revoked, it must report success, even if their leases
// expire before it reads them again.
func testReadersEndDuringRevoke(t *testing.T, s fixture) {
	for _, unanswered := range []bool{false, true} {
		b, p := s.newResendingBackend(t, time.Minute)
		reader := mustAcquire(t, s.peer, newReader())
		term := s.oldestEntryLease(t)
		p.onReceive(func(m any) {
			if r, ok := m.(*pb.TxnResponse); ok && len(r.Responses) == 1 && r.Responses[0].GetResponseTxn().GetSucceeded() {
				if _, err := s.client.Revoke(t.Context(), term); err != nil {
					t.Error(err)
				}
			}
		})
		p.loseReply.Store(unanswered)
		if left, err := b.Revoke(t.Context(), "key", reader.Token); err != nil || left != 0 {
			t.Errorf("with a lost reply: %t: got %v and %v, want 0 and no error", unanswered, left, err)
		}
	}
}

// On an otherwise idle server, the revoked writer's tombstone has the same revision as the waiting
// reader's grant. The reader must not conclude that it was revoked too.
func TestReaderGrantedByARevokeIsNotItselfRevoked(t *testing.T) {
	t.Parallel()
	s := newFixture(t, etcdtest.Start(t, etcdtest.Options{}))
	ctx, writer := t.Context(), mustAcquire(t, s.peer, newLease("key", longTTL))
	must(t, s.peer.Park(ctx, writer, time.Hour, backend.Holder{}))
	term, _ := s.termAndParkLeases(t)
	turn := startWaiter(ctx, t, s.b, newReader())
	_, err := s.client.Revoke(ctx, term)
	must(t, err)
	_, err = s.peer.Revoke(ctx, "key", writer.Token)
	must(t, err)
	must(t, s.b.Renew(ctx, awaitGrant(t, turn)))
}

func testTransferOfTheLargestToken(t *testing.T, s fixture) {
	want := newLease("key", longTTL)
	want.Token = backend.MaxToken - 1
	last, err := s.b.Transfer(t.Context(), mustAcquire(t, s.b, want), newLease("key", longTTL))
	if err != nil || last.Token != backend.MaxToken {
		t.Fatalf("got token %d and %v, want %d", last.Token, err, backend.MaxToken)
	}
	if got, err := s.b.Transfer(t.Context(), last, newLease("key", longTTL)); err == nil || !strings.Contains(err.Error(), "no token is left") {
		t.Errorf("got token %d and %v, want that no token is left", got.Token, err)
	}
	must(t, s.b.Renew(t.Context(), last))
}
