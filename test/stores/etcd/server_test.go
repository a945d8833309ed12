package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/test/internal/etcdtest"
)

// These tests change or count server-wide state, so each starts its own server.

var longTimeoutOptions = etcd.Options{Timeout: time.Minute} // the machine may be loaded

func TestNothingIsLeftBehind(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), etcdtest.Start(t, etcdtest.Options{}).Client(t)
	b := newBackend(t, client, etcd.Options{Timeout: time.Minute, NoClockTokens: true})
	held := mustAcquire(t, b, newLease("key", longTTL))
	wantHeld(t, b, "key")
	turn := startWaiter(ctx, t, b, newLease("key", longTTL))
	must(t, b.Describe(ctx, held, backend.Holder{Label: "label"}))
	must(t, b.Park(ctx, held, time.Hour, backend.Holder{}))
	must(t, b.Park(ctx, held, 2*time.Hour, backend.Holder{}))
	must(t, b.Release(ctx, held))
	must(t, b.Release(ctx, awaitGrant(t, turn)))
	must(t, b.Check(ctx))
	must(t, b.Close(ctx))
	leases, err := client.Leases(ctx)
	if keys := storedKeys(t, client, ""); err != nil || len(keys) > 0 || len(leases.Leases) > 0 {
		t.Errorf("got the keys %v and the leases %v (%v), want none", keys, leases, err)
	}

	// The keys and leases of a process that dies must disappear too. Raising tokens leaves only one
	// key behind: the token offset, which all locks share.
	for i := range 3 {
		want := newLease(fmt.Sprint(i), 3*time.Second)
		want.Token = 1000 << i
		eventually(t, "a short term is granted", func() error { _, err := b.Acquire(ctx, want); return err })
	}
	eventually(t, "only the offset is left", func() error {
		leases, err := client.Leases(ctx)
		if keys := storedKeys(t, client, ""); err != nil || len(keys) != 1 || keys["distmutex/offset"] == "" || len(leases.Leases) > 0 {
			return fmt.Errorf("the keys %v and the leases %v (%v)", keys, leases, err)
		}
		return nil
	})
}

// Park creates an etcd lease that lasts up to a month. If Park fails, the backend must revoke that
// lease instead of leaving it to expire.
func TestFailedParkLeavesNoLease(t *testing.T) {
	t.Parallel()
	ctx, p := t.Context(), newInterceptor(t, etcdtest.Start(t, etcdtest.Options{}).Endpoints())
	b := newBackend(t, p.client, longTimeoutOptions)
	wantLeases := func(when string, want int) {
		t.Helper()
		leases, err := p.client.Leases(ctx)
		if must(t, err); len(leases.Leases) != want {
			t.Errorf("%s: got %d leases, want %d", when, len(leases.Leases), want)
		}
	}
	held := mustAcquire(t, b, newLease("key", 10*longTTL))
	p.delayWrite.Store(true)
	wantError(t, "Park", b.Park(ctx, held, time.Hour, backend.Holder{}), backend.ErrUnavailable)
	must(t, b.Park(ctx, held, time.Hour, backend.Holder{}))
	wantLeases("with a term and a park", 2)
	p.deliverDelayed(t)
	wantHeld(t, b, "key")

	p.delayWrite.Store(true)
	wantError(t, "a longer Park", b.Park(ctx, held, 2*time.Hour, backend.Holder{}), backend.ErrUnavailable)
	must(t, b.Release(ctx, held))
	must(t, b.Close(ctx))
	wantLeases("after Close", 0)
}

func TestFullDatabaseRefusesNewLocksButKeepsHolds(t *testing.T) {
	t.Parallel()
	c := etcdtest.Start(t, etcdtest.Options{Flags: []string{"--quota-backend-bytes=1000000"}})
	ctx, client := t.Context(), c.Client(t)
	b := newBackend(t, client, longTimeoutOptions)
	held := mustAcquire(t, b, newLease("key", longTTL))
	turn := startWaiter(ctx, t, b, newLease("key", longTTL))
	eventually(t, "the database is full", func() error {
		if _, err := client.Put(ctx, "filler", strings.Repeat("x", 100_000)); !errors.Is(err, rpctypes.ErrNoSpace) {
			return fmt.Errorf("a write: %v", err)
		}
		return nil
	})
	_, err := b.Acquire(ctx, newLease("other", longTTL))
	for _, err := range []error{err, b.Check(ctx), b.Park(ctx, held, time.Hour, backend.Holder{})} {
		if !errors.Is(err, backend.ErrFull) || !errors.Is(err, rpctypes.ErrNoSpace) || errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("got %v, want ErrFull with its cause", err)
		}
	}
	must(t, b.Renew(ctx, held))
	must(t, b.Release(ctx, held))
	must(t, b.Release(ctx, awaitGrant(t, turn)))

	deleted, err := client.Delete(ctx, "filler")
	must(t, err)
	_, err = client.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical())
	must(t, err)
	_, err = client.Defragment(ctx, c.Members[0].Addr)
	must(t, err)
	_, err = client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	must(t, err)
	mustAcquire(t, b, newLease("other", longTTL))
}

func TestFrozenServerTimesOut(t *testing.T) {
	t.Parallel()
	c := etcdtest.Start(t, etcdtest.Options{})
	b := newBackend(t, c.Client(t), etcd.Options{Timeout: 100 * time.Millisecond})
	c.Members[0].Freeze(t)
	_, err := b.Acquire(t.Context(), newLease("key", longTTL))
	if !errors.Is(err, backend.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want ErrUnavailable and not the caller's deadline", err)
	}
}
