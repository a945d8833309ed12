package suite

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var exclusionChecks = []check{
	{"exclusion/one-holder", lawExclusion, "While one owner holds a key, no other owner is granted it or takes it from the holder, through whatever client it asks.", needNothing, exclusionOneHolder},
	{"exclusion/simultaneous", lawExclusion, "Of many callers that ask for a free key at the same time, at most one is granted it.", needNothing, exclusionSimultaneous},
	{"exclusion/somebody", lawNoOrphans, "Of the callers that ask for a free key at the same time, and ask again after an ErrSplit, one gets it.", needNothing, exclusionSomebody},
	{"exclusion/contention", lawExclusion, "However many contend for a key, no two holds of it overlap, and each has a larger token than the one before.", needNothing, exclusionContention},
	{"exclusion/abandoned", lawExclusion, "No two holds overlap, and tokens rise, when some holders never release and their leases run out while others wait.", needExpiry, exclusionAbandoned},
	{"exclusion/many-keys", lawExclusion, "Holders of different keys do not disturb each other, whatever goes on at the same time.", needNothing, exclusionManyKeys},
}

func exclusionOneHolder(t *trial) {
	held := t.mustAcquire(t.b, t.newLease(longTTL))
	t.wantErrHeld(t.b)
	t.wantErrHeld(t.peer)
	t.wantErrHeld(t.peer) // ask again, to check that the previous refusal did not free the key
	t.wantNil("Renew by the holder, after other owners were refused", t.tryRenew(t.b, startingNow(held)))
}

func exclusionSimultaneous(t *trial) {
	for range 10 {
		t.key += "'"
		grants := make(chan backend.Lease, 8)
		t.runCallers(cap(grants), func(_ int, b backend.Backend) {
			if got, err := t.tryAcquire(b, t.newLease(longTTL)); err == nil {
				grants <- got
			} else if !errors.Is(err, backend.ErrHeld) {
				t.Errorf("Acquire among many: %v, want a grant or ErrHeld", err)
			}
		})
		if n := len(grants); n > 1 {
			t.Fatalf("%d of %d were granted the key at the same time", n, cap(grants))
		}
	}
}

// maxCollisions limits how often each concurrent caller tries Acquire while it gets ErrSplit.
const maxCollisions = 6

// exclusionSomebody checks that one of several racing callers wins, if all retry after ErrSplit.
func exclusionSomebody(t *trial) {
	key := t.key
	for round := range scaledRounds(t, 10) {
		t.key = key + string(rune('a'+round))
		var won atomic.Bool
		t.runCallers(8, func(_ int, b backend.Backend) {
			for n := range maxCollisions {
				began := time.Now()
				_, err := t.tryAcquire(b, t.newLease(longTTL))
				if err == nil {
					won.Store(true)
				}
				if !errors.Is(err, backend.ErrSplit) {
					return
				}
				took := max(time.Since(began), time.Millisecond)
				time.Sleep(rand.N(took << n))
			}
		})
		if !won.Load() {
			t.timingFatalf("8 asked for a free key at the same time, and all were refused: nobody has it. " +
				"ErrHeld says that another has the key; where several each got a part of it, the answer is ErrSplit, and the parts are given back")
		}
	}
}

func exclusionContention(t *trial) {
	t.runCallers(6, func(_ int, b backend.Backend) {
		for n := 0; n < 5 && t.ctx.Err() == nil; {
			// Random pauses mix callers that wait with callers that don't.
			time.Sleep(rand.N(3 * time.Millisecond))
			got, err := t.tryAcquire(b, t.newLease(longTTL))
			switch {
			case err == nil:
				time.Sleep(rand.N(time.Millisecond))
				t.mustRelease(b, got)
				n++
			case !errors.Is(err, backend.ErrHeld):
				t.Errorf("Acquire among many: %v, want a grant or ErrHeld", err)
				return
			}
		}
	})
	if t.ctx.Err() != nil {
		t.timingFatalf("not every caller had held the key when the time was up")
	}
}

func exclusionAbandoned(t *trial) {
	t.runCallers(4, func(_ int, b backend.Backend) {
		for n := 0; n < 4 && t.ctx.Err() == nil; {
			time.Sleep(rand.N(3 * time.Millisecond))
			want := t.newLease(t.shortTTL)
			got, err := t.tryAcquire(b, want)
			if err != nil {
				if !errors.Is(err, backend.ErrHeld) {
					t.undo(b, want) // undo any grant: with so short a TTL, replies can be late
				}
				continue
			}
			if n++; n%2 == 0 {
				continue // abandon the lease
			}
			time.Sleep(rand.N(t.shortTTL / 4))
			_ = b.Release(t.ctx, got) // may return ErrLost after a stall
		}
	})
	if t.ctx.Err() != nil {
		t.timingFatalf("not every caller had held the key when the time was up")
	}
}

func exclusionManyKeys(t *trial) {
	t.runCallers(8, func(int, backend.Backend) {
		want := t.newLease(longTTL)
		want.Key += want.Owner
		for range 10 {
			want.Owner += "'"
			want.Start = time.Now()
			got, err := t.tryAcquire(t.b, want)
			time.Sleep(rand.N(time.Millisecond))
			if err == nil {
				err = t.tryRenew(t.b, got)
			}
			if err == nil {
				err = t.tryRelease(t.b, got)
			}
			t.wantNil("a cycle on a key of one's own", err)
		}
	})
}
