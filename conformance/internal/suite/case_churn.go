package suite

import (
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// These cases find a counter that wraps, a record that grows with each write, and a log whose
// compaction loses a lease.
var churnChecks = []check{
	{"churn/holds", 5, "Each of thousands of holds of one key excludes others, and has a larger token than the one before.", rationed, churnHolds},
	{"churn/renewals", 2, "A lease stays its holder's through thousands of renewals, and one Release frees it.", rationed, churnRenewals},
}

// churnTime limits the writes to one key.
const churnTime = 2 * time.Second

func churnHolds(t *trial) {
	l := newLoad(t, thousands/2, churnTime) // a hold is two writes
	clients := []backend.Backend{t.b, t.peer}
	var last backend.Token
	for round, ok := l.next(); ok; round, ok = l.next() {
		turn := round / 8 // a client may remember its last holds
		mine, other := clients[turn%2], clients[(turn+1)%2]
		held, err := t.trySoon(mine, t.key)
		if l.overloads(err) {
			break
		}
		if err != nil {
			t.Fatalf("Acquire of a key that was released after hold %d: %v, want a grant", round, err)
		}
		if !t.unfenced && held.Token <= last {
			t.Fatalf("hold %d of one key has token %d, want more than the %d before", round+1, held.Token, last)
		}
		last = held.Token
		t.relyOn(held)
		if !l.refuses(other, held, fmt.Sprint("in hold ", round+1, " of one key")) {
			break
		}
		if !l.succeeds("Release by the holder", round, func() error { return t.tryRelease(mine, held) }) {
			break
		}
		t.allReleased()
		t.seen.Size.Holds++
	}
	l.finish()
}

func churnRenewals(t *trial) {
	held := t.acquire(t.b, t.lease(long))
	t.relyOn(held)
	l := newLoad(t, thousands, churnTime)
	for round, ok := l.next(); ok; round, ok = l.next() {
		held.Start = time.Now()
		if !l.succeeds("Renew by the holder", round, func() error { return t.b.Renew(t.ctx, held) }) {
			break
		}
		t.relyOn(held)
		t.seen.Size.Renewals++
		if round%50 == 0 {
			l.refuses(t.peer, held, fmt.Sprint("after renewal ", round+1))
		}
	}
	l.finish()
	if l.stopped.Load() { // the lease may have run out meanwhile
		return
	}
	t.holds(held)
	t.release(t.b, held)
	if next, err := t.soonFree(); err != nil || !t.unfenced && next <= held.Token {
		t.Fatalf("Acquire after %d renewals and a Release: token %d and the error %v, want a grant with a token above %d",
			t.seen.Size.Renewals, next, err, held.Token)
	}
	t.allReleased()
}
