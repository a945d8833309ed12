package memory_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// Once Release has returned nil, the backend refuses every late request of that attempt: the first
// request or a repeat, with or without a floor.
func TestAnAcquireThatArrivesAfterItsReleaseIsRefused(t *testing.T) {
	for name, granted := range map[string]bool{"and nothing was granted": false, "and a repeat was granted": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, w := memory.New(nil), newLease("k", "late")
				time.Sleep(100 * time.Millisecond) // the first request gets no answer in this time
				held := w
				if granted {
					held = mustAcquire(t, b, w)
				}
				if err := b.Release(t.Context(), held); err != nil {
					t.Fatalf("Release: %v", err)
				}
				for _, floor := range []backend.Token{0, 1000} {
					w.Token = floor
					if _, err := b.Acquire(t.Context(), w); !errors.Is(err, backend.ErrHeld) {
						t.Errorf("the late Acquire: %v, want ErrHeld", err)
					}
					if _, err := b.Wait(t.Context(), w); !errors.Is(err, backend.ErrHeld) {
						t.Errorf("a late Wait: %v, want ErrHeld", err)
					}
				}
				mustAcquire(t, b, newLease("k", "next"))
			})
		})
	}
}

// The first Acquire succeeds at once. A second Acquire, such as a quorum sends to raise the token,
// is delayed, and the caller gives up and releases. The delayed Acquire must be rejected.
func TestASecondAcquireThatArrivesAfterItsReleaseIsRefused(t *testing.T) {
	for name, reader := range map[string]bool{"writer": false, "reader": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := memory.New(nil)
				w := newLease("k", "late")
				w.Reader = reader
				mustAcquire(t, b, w)
				time.Sleep(100 * time.Millisecond) // the second request gets no answer in this time
				if err := b.Release(t.Context(), w); err != nil {
					t.Fatalf("Release: %v", err)
				}
				if _, err := b.Acquire(t.Context(), w); !errors.Is(err, backend.ErrHeld) {
					t.Errorf("the late Acquire: %v, want ErrHeld", err)
				}
			})
		})
	}
}

// This backend acts as a quorum node whose Acquire is delayed, while the other nodes grant the
// lease and decide its token. If the Acquire arrives after the Release, it must be rejected.
func TestQuorumNodeRejectsADelayedAcquireAfterRelease(t *testing.T) {
	for name, before := range map[string]func(t *testing.T, b *memory.Backend, held backend.Lease){
		"the first request": func(*testing.T, *memory.Backend, backend.Lease) {},
		"a raise":           func(t *testing.T, b *memory.Backend, _ backend.Lease) { mustAcquire(t, b, newLease("k", "late")) },
		"a raise, and a renewal follows": func(t *testing.T, b *memory.Backend, held backend.Lease) {
			mustAcquire(t, b, newLease("k", "late"))
			if err := b.Renew(t.Context(), held); err != nil {
				t.Fatalf("Renew: %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := memory.New(nil)
				held := newLease("k", "late")
				held.Token = 1000
				before(t, b, held)
				if err := b.Release(t.Context(), held); err != nil {
					t.Fatalf("Release: %v", err)
				}
				if _, err := b.Acquire(t.Context(), held); !errors.Is(err, backend.ErrHeld) {
					t.Errorf("the late Acquire: %v, want ErrHeld", err)
				}
			})
		})
	}
}

func TestOldOwnerStaysRejectedAfterTransferAndRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		from := mustAcquire(t, b, newLease("k", "from"))
		to, err := b.Transfer(t.Context(), from, newLease("k", "to"))
		if err = errors.Join(err, b.Release(t.Context(), to), b.Release(t.Context(), from)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		if _, err := b.Acquire(t.Context(), newLease("k", "from")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}

// The backend forgets a released owner once its term has ended.
func TestReleasedOwnersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		for i := range 1000 {
			w := newLease(fmt.Sprint("k", i), "a")
			held := mustAcquire(t, b, w)
			time.Sleep(time.Millisecond)
			if i%2 == 0 {
				held = mustAcquire(t, b, w) // again, as after a lost reply
			}
			if err := b.Release(t.Context(), held); err != nil {
				t.Fatalf("Release: %v", err)
			}
		}
		if got := b.Released(); got != 500 {
			t.Errorf("%d released owners are remembered, want the 500 that asked twice", got)
		}
		time.Sleep(testTTL + time.Second)
		synctest.Wait()
		if got := b.Released(); got != 0 {
			t.Errorf("%d released owners are remembered after their terms, want none", got)
		}
	})
}
