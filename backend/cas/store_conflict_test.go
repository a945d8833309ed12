package cas_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/receipt"
)

func ExampleConflict() {
	sends := 2 // the client library got no reply, and its second request was refused
	err := cas.Conflict(sends > 1)
	fmt.Println(errors.Is(err, cas.ErrConflict))
	// Output: true
}

// Release's write conflicts, either because the record was deleted or because a duplicate of the
// write has freed the key. Release must report a loss only in the first case.
func TestReleaseDistinguishesALostLockFromADuplicateWrite(t *testing.T) {
	for _, c := range []struct {
		cause, rival string
		storeKnows   bool
		want         string
	}{
		{cause: "deleted", rival: "none", storeKnows: true, want: "gone"},
		{cause: "deleted", rival: "has left", storeKnows: true, want: "gone"},
		{cause: "deleted", rival: "holds", storeKnows: true, want: "lost"},
		{cause: "copy", rival: "none", storeKnows: true, want: "released"},
		{cause: "copy", rival: "has left", storeKnows: true, want: "released"},
		{cause: "copy", rival: "holds", storeKnows: true, want: "sent again"},
		{cause: "deleted", rival: "none", storeKnows: false, want: "gone"},
		{cause: "deleted", rival: "holds", storeKnows: false, want: "lost"},
		{cause: "copy", rival: "none", storeKnows: false, want: "released"},
		{cause: "copy", rival: "has left", storeKnows: false, want: "released"},
	} {
		runInBubble(t, fmt.Sprintf("%+v", c), func(t *testing.T) {
			s := newFakeServer(time.Microsecond)
			holder, rival := newClient(t, s, false, nil), newClient(t, s, false, nil)
			held := mustAcquire(t, holder, newLease("k", "holder", time.Minute))
			holder.setRoute(func(ctx context.Context, swap request) error {
				holder.setRoute(nil)
				if c.cause == "copy" {
					swap.apply()
				} else {
					s.withLock(func() { delete(s.records, "k") })
				}
				if c.rival != "none" {
					next := mustAcquire(t, rival, newLease("k", "rival", time.Minute))
					if c.rival == "has left" {
						wantErrorIs(t, "the rival's Release", rival.Release(t.Context(), next), nil)
					}
				}
				if c.storeKnows {
					return cas.Conflict(c.cause == "copy")
				}
				return cas.ErrConflict
			})

			r := receipt.New(t.Context())
			err := holder.Release(r, held)
			got := "released"
			switch _, repeated := errors.AsType[backend.RepeatedError](err); {
			case repeated:
				got = "sent again"
			case err != nil:
				wantErrorIs(t, "Release", err, backend.ErrLost)
				got = "lost"
			case r.Gone():
				got = "gone"
			}
			if got != c.want {
				t.Errorf("got %s (%v), want %s", got, err, c.want)
			}
		})
	}
}
