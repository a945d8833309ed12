package memory_test

import (
	"context"
	"fmt"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

func ExampleBackend_Park() {
	ctx, b := context.Background(), memory.New(nil)
	held, err := b.Acquire(ctx, newReportLease("anna"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(b.Park(ctx, held, 12*time.Hour, backend.Holder{Label: "nightly"}))
	seen, err := b.Inspect(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(seen.Parked, seen.Left.Round(time.Hour), seen.Holder.Label)
	// Output:
	// <nil>
	// true 12h0m0s nightly
}

func ExampleBackend_List() {
	ctx, b := context.Background(), memory.New(nil)
	for _, key := range []string{"jobs/mail", "users/7", "jobs/backup"} {
		if _, err := b.Acquire(ctx, backend.Lease{Key: key, Owner: "anna", TTL: time.Minute}); err != nil {
			log.Fatal(err)
		}
	}
	all, err := b.List(ctx, "jobs/")
	if err != nil {
		log.Fatal(err)
	}
	for _, l := range all {
		fmt.Println(l.Key, l.Token)
	}
	// Output:
	// jobs/backup 3
	// jobs/mail 1
}

// The timer is adjusted whether the lock's end moves earlier or later, so a waiter gets the key on
// time.
func TestAWaiterGetsAParkedKeyOnTime(t *testing.T) {
	for name, c := range map[string]struct {
		after func(*memory.Backend, backend.Lease)
		want  time.Duration
	}{
		"left alone": {after: func(*memory.Backend, backend.Lease) {}, want: 8 * testTTL},
		"renewed":    {after: func(b *memory.Backend, l backend.Lease) { b.Renew(context.Background(), l) }, want: 8 * testTTL},
		"revoked":    {after: func(b *memory.Backend, l backend.Lease) { b.Revoke(context.Background(), l.Key, l.Token) }, want: 0},
		"renewed and revoked": {after: func(b *memory.Backend, l backend.Lease) {
			b.Renew(context.Background(), l)
			b.Revoke(context.Background(), l.Key, l.Token)
		}, want: testTTL},
		"transferred": {after: func(b *memory.Backend, l backend.Lease) { b.Transfer(context.Background(), l, newLease("k", "c")) }, want: testTTL},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := memory.New(nil)
			held := mustAcquire(t, b, newLease("k", "a"))
			if err := b.Park(t.Context(), held, 10*testTTL, backend.Holder{}); err != nil {
				t.Fatal(err)
			}
			granted := make(chan time.Time)
			go func() {
				b.Wait(t.Context(), newLease("k", "b"))
				granted <- time.Now()
			}()
			time.Sleep(2 * testTTL)
			begin := time.Now()
			c.after(b, held)
			if got := (<-granted).Sub(begin); got != c.want {
				t.Errorf("%s: the waiter got the key after %v, want %v", name, got, c.want)
			}
		})
	}
}
