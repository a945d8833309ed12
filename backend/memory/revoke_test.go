package memory_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

func ExampleBackend_Revoke() {
	ctx, b := context.Background(), memory.New(nil)
	held, err := b.Acquire(ctx, newReportLease("anna"))
	if err != nil {
		log.Fatal(err)
	}
	left, err := b.Revoke(ctx, "report", held.Token)
	fmt.Println(left.Round(time.Second), err)
	_, err = b.Acquire(ctx, newReportLease("bert")) // the key stays locked for half a minute
	fmt.Println(err)
	// Output:
	// 30s <nil>
	// acquire "report": held by another
}

// The key passes to the waiter when the revoked term is over. The old holder does not get it back,
// whenever it asks.
func TestRevokedKeyStaysLockedUntilItsTermEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		held := mustAcquire(t, b, newLease("k", "a"))
		time.Sleep(testTTL / 4)
		for i := range 3 {
			if left, err := b.Revoke(t.Context(), "k", held.Token); err != nil || left != testTTL*3/4 {
				t.Errorf("Revoke, call %d: %v, %v; want %v", i+1, left, err, testTTL*3/4)
			}
		}
		if seen, err := b.Inspect(t.Context(), "k"); err != nil || !seen.Held || !seen.Revoked || seen.Token != held.Token {
			t.Errorf("Inspect: %+v, %v; want it revoked", seen, err)
		}
		if err := b.Release(t.Context(), held); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Release by the old holder: %v, want ErrLost", err)
		}
		begin := time.Now()
		next, err := b.Wait(t.Context(), newLease("k", "b"))
		if took := time.Since(begin); err != nil || took != testTTL*3/4 || next.Token <= held.Token {
			t.Errorf("the next one waits for %v, want %v: token %d, %v", took, testTTL*3/4, next.Token, err)
		}
		if _, err := b.Revoke(t.Context(), "k", held.Token); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Revoke of a hold that is over: %v, want ErrLost", err)
		}
		if err := b.Release(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Acquire(t.Context(), newLease("k", "a")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a late Acquire of the old holder: %v, want ErrHeld", err)
		}
		time.Sleep(2 * time.Minute)
		if n := b.Released(); n != 0 {
			t.Errorf("%d owners are remembered for ever", n)
		}
	})
}

func ExampleBackend_Transfer() {
	ctx, b := context.Background(), memory.New(nil)
	held, err := b.Acquire(ctx, newReportLease("anna"))
	if err != nil {
		log.Fatal(err)
	}
	next, err := b.Transfer(ctx, held, newReportLease("bert"))
	fmt.Println(next.Token, err)
	// Output: 2 <nil>
}
