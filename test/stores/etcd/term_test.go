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

// grantedFor returns the length of an etcd lease.
func (s scene) grantedFor(t *testing.T, id clientv3.LeaseID) time.Duration {
	t.Helper()
	resp, err := s.client.TimeToLive(t.Context(), id)
	must(t, err)
	return time.Duration(resp.GrantedTTL) * time.Second
}

// leasesOfOldest returns the etcd leases of the holder's term and park.
func (s scene) leasesOfOldest(t *testing.T) (term, park clientv3.LeaseID) {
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

// The peer's grant stands for one that the backend has forgotten. A repeated call then makes a new
// etcd lease, and finds the entry on the old one. Keeping one of them alive does nothing for the other.
func testEntryOnAnotherLease(t *testing.T, s scene) {
	want := newLease("key", long)
	acquire(t, s.peer, want)
	time.Sleep(2100 * time.Millisecond) // more than Inspect rounds up
	want.Start = time.Now()
	held := acquire(t, s.b, want)
	s.wantLeft(t, held)

	time.Sleep(2100 * time.Millisecond)
	must(t, errors.Join(s.b.Renew(t.Context(), held), s.b.Release(t.Context(), held)))
	s.wantLeft(t, acquire(t, s.b, newLease("key", long))) // on the lease that was never kept alive
}

// The etcd lease becomes a spare one, and is as old as its last keep-alive that was answered.
func testSpareLeaseAfterFailedRenewal(t *testing.T, s scene) {
	held := acquire(t, s.b, newLease("key", long))
	time.Sleep(2100 * time.Millisecond)
	s.dropKeepAlive.Store(true)
	wantError(t, "Renew", s.b.Renew(t.Context(), held), backend.ErrUnavailable)
	must(t, s.b.Release(t.Context(), held))
	s.wantLeft(t, acquire(t, s.b, newLease("key", long)))
}

// A waiter that has joined with a shorter term gets the one that it asks for last. That takes
// requests after its turn has come, and its entry may end before them.
func testWaitForLongerTerm(t *testing.T, s scene) {
	for _, ends := range []bool{false, true} {
		held, want := acquire(t, s.peer, newLease("key", long)), newLease("key", long)
		ctx, cancel := context.WithCancel(t.Context())
		first := queue(ctx, t, s.b, want)
		cancel()
		wantError(t, "a cancelled Wait", (<-first).err, context.Canceled)
		term := s.leaseOf(t)
		operator := newTap(t, s.client.Endpoints()).client
		release := sync.OnceValue(func() error { return s.peer.Release(t.Context(), held) })
		endTerm := sync.OnceValue(func() error { _, err := operator.Revoke(t.Context(), term); return err })
		s.onReceive(func(m any) {
			var err error
			switch r := m.(type) {
			case *pb.LeaseKeepAliveResponse:
				err = release()
			case *pb.TxnResponse:
				if ends && r.Responses[0].GetResponseRange().GetCount() == 1 && len(r.Responses) == 5 { // the waiter sees only itself
					err = endTerm()
				}
			}
			if err != nil {
				t.Error(err)
			}
		})
		want.TTL = 2 * long
		got, err := s.b.Wait(t.Context(), want)
		s.onReceive(nil)
		if err != nil || ends && got.TTL != 0 || !ends && got.TTL < want.TTL*7/8 {
			t.Fatalf("with an entry that ends: %t: got a term of %v and %v", ends, got.TTL, err)
		}
		if !ends {
			s.wantLeft(t, got)
			must(t, s.b.Release(t.Context(), got))
		}
	}
}

// Behind a proxy a waiter renews its place by a write. If an earlier one arrives just before it, the
// entry is on the older lease, and the term of the grant has to count from that.
func testOvertakenRebind(t *testing.T, s scene) {
	ctx := t.Context()
	s.likeProxy.Store(true)
	held := acquire(t, s.peer, newLease("key", long))
	other := pb.NewKVClient(newTap(t, s.client.Endpoints()).client.ActiveConnection())
	var made sync.Map // for each etcd lease, a time after it began
	s.onReceive(func(m any) {
		granted, ok := m.(*pb.LeaseGrantResponse)
		if !ok {
			return
		}
		made.Store(clientv3.LeaseID(granted.ID), time.Now())
		for _, late := range s.delayed { // the tap is locked
			_, err := other.Txn(ctx, late)
			if err := errors.Join(err, s.peer.Release(ctx, held)); err != nil {
				t.Error(err)
			}
		}
		s.delayed = nil
	})
	turn := queue(ctx, t, s.b, newLease("key", long))
	s.delayWrite.Store(true)
	got := served(t, turn)
	began, _ := made.Load(s.leaseOf(t))
	if over := got.Start.Add(got.TTL).Sub(began.(time.Time).Add(long)); over > 0 {
		t.Errorf("the term ends %v after its etcd lease", over)
	}
}

// A renewal of the place finds the entry gone, since the watch has reported nothing.
func testWaiterDeletedUnseen(t *testing.T, s scene) {
	s.silentStreams.Store(1 << 30)
	testDeletedWaiter(t, s)
}

// The entry stays on its term, so only its record shows which park counts.
func testParksWithinTheTerm(t *testing.T, s scene) {
	held := acquire(t, s.b, newLease("key", 10*long))
	for _, c := range []struct{ park, want time.Duration }{{2 * long, 2 * long}, {long, 2 * long}, {3 * long, 3 * long}} {
		must(t, s.b.Park(t.Context(), held, c.park, backend.Holder{}))
		if _, park := s.leasesOfOldest(t); s.grantedFor(t, park) != c.want {
			t.Errorf("after a Park for %v: got a park of %v, want %v", c.park, s.grantedFor(t, park), c.want)
		}
		s.wantLeft(t, held)
	}
	wantParked := func(want bool) {
		t.Helper()
		if seen, err := s.peer.Inspect(t.Context(), "key"); err != nil || !seen.Held || seen.Parked != want {
			t.Errorf("got %+v and %v, want it held with Parked = %t", seen, err, want)
		}
	}
	wantParked(true)
	_, park := s.leasesOfOldest(t)
	_, err := s.client.Revoke(t.Context(), park)
	must(t, err)
	wantParked(false)
	for _, d := range []time.Duration{20 * long, 30 * long} { // beyond the term
		parked := backend.Lease{Key: "key", Start: time.Now(), TTL: d}
		must(t, s.b.Park(t.Context(), held, d, backend.Holder{}))
		s.wantLeft(t, parked)
	}
}

// Revoke ends a park. The lock stays taken for the holder's term, and the waiter is not touched.
func testRevokeOfAPark(t *testing.T, s scene) {
	ctx := t.Context()
	for _, termIsOver := range []bool{false, true} {
		held := acquire(t, s.b, newLease("key", long))
		must(t, s.b.Park(ctx, held, time.Hour, backend.Holder{}))
		term, park := s.leasesOfOldest(t)
		turn := queue(ctx, t, s.b, newLease("key", long))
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
		if relies := time.Until(held.Start.Add(held.TTL)); termIsOver && left != 0 || !termIsOver && (left < relies || left > long+time.Second) {
			t.Errorf("got %v left of a term that is over: %t", left, termIsOver)
		}
		if s.grantedFor(t, park) > 0 {
			t.Error("the park's etcd lease is left")
		}
		if !termIsOver {
			wantHeld(t, s.peer, "key")
			endTerm()
		}
		must(t, s.b.Release(ctx, served(t, turn)))
		_, err = s.peer.Revoke(ctx, "key", held.Token)
		wantError(t, "Revoke of a free key", err, backend.ErrLost)
		_, err = s.b.Acquire(ctx, held)
		wantError(t, "the revoked owner's Acquire of a free key", err, backend.ErrHeld)
	}
}

// An owner may ask again until its term is over, and must not get an entry by that.
func testSpentMarksOutlastTheTerm(t *testing.T, s scene) {
	ctx := t.Context()
	first := acquire(t, s.b, newLease("other", 2*long))
	transferred, err := s.b.Transfer(ctx, first, newLease("other", long))
	must(t, err)
	_, err = s.peer.Revoke(ctx, "other", transferred.Token)
	must(t, err)
	short, longer := newReader(), newReader()
	longer.TTL = 3 * long
	acquire(t, s.b, short)
	_, err = s.peer.Revoke(ctx, "key", acquire(t, s.b, longer).Token)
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
			if got := s.grantedFor(t, clientv3.LeaseID(kv.Lease)); got < terms[owner]+time.Minute {
				t.Errorf("%s lasts %v, want a minute more than %v", kv.Key, got, terms[owner])
			}
		}
	}
	if marks != 4 {
		t.Errorf("got %d marks, want 4", marks)
	}
}

// A Revoke that has marked readers has succeeded, even if their terms end before it reads them again.
func testReadersEndDuringRevoke(t *testing.T, s scene) {
	for _, unanswered := range []bool{false, true} {
		b, p := s.askingTwice(t, time.Minute)
		reader := acquire(t, s.peer, newReader())
		term := s.leaseOfOldest(t)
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

// The mark of the revoked writer has the very revision of the reader's grant, if nobody else writes
// to the server.
func TestReaderGrantedByARevoke(t *testing.T) {
	t.Parallel()
	s := newScene(t, etcdtest.Start(t, etcdtest.Options{}))
	ctx, writer := t.Context(), acquire(t, s.peer, newLease("key", long))
	must(t, s.peer.Park(ctx, writer, time.Hour, backend.Holder{}))
	term, _ := s.leasesOfOldest(t)
	turn := queue(ctx, t, s.b, newReader())
	_, err := s.client.Revoke(ctx, term)
	must(t, err)
	_, err = s.peer.Revoke(ctx, "key", writer.Token)
	must(t, err)
	must(t, s.b.Renew(ctx, served(t, turn)))
}

func testTransferOfTheLargestToken(t *testing.T, s scene) {
	want := newLease("key", long)
	want.Token = backend.MaxToken - 1
	last, err := s.b.Transfer(t.Context(), acquire(t, s.b, want), newLease("key", long))
	if err != nil || last.Token != backend.MaxToken {
		t.Fatalf("got token %d and %v, want %d", last.Token, err, backend.MaxToken)
	}
	if got, err := s.b.Transfer(t.Context(), last, newLease("key", long)); err == nil || !strings.Contains(err.Error(), "no token is left") {
		t.Errorf("got token %d and %v, want that no token is left", got.Token, err)
	}
	must(t, s.b.Renew(t.Context(), last))
}
