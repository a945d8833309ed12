package suite

import (
	"fmt"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/oddkeys"
)

var ownersChecks = []check{
	{"owners/whole", lawOwnership, "Owners are compared whole: one that only resembles the holder neither renews, releases nor acquires its lease.", needNothing, ownersWhole},
	{"owners/collisions", lawOwnership, "Owners whose hashes collide are different owners.", runWithinAllowance, ownersCollisions},
}

func ownersWhole(t *trial) {
	for i := range similarOwners {
		// Compare each owner with the next one and with the first one.
		wantDistinctOwners(t, similarOwners[i], similarOwners[(i+1)%len(similarOwners)])
		if i > 1 {
			wantDistinctOwners(t, similarOwners[0], similarOwners[i])
			wantDistinctOwners(t, similarOwners[i], similarOwners[0])
		}
	}
}

func ownersCollisions(t *trial) {
	for c := range asFarAsTimeAllows(t, oddkeys.KnownCollisions("#")) {
		wantDistinctOwners(t, c.A, c.B)
		t.markAllReleased()
	}
}

// similarOwners are owners that a sloppy comparison may confuse. Each # is replaced by a random
// string that makes the owners of one attempt unique.
var similarOwners = []string{
	"#worker-1", "#worker-10", "#worker-", "#WORKER-1", "#worker-1 ", "#worker-1\n", "#worker-1\x00", "#worker-1\x00a",
	"#worker-*", "#worker-?", "#.*", "#%", "1#", "01#", "1.0#", " 1#", "#\xff", "#\xfe", "#\xc3\xa4",
	"#" + strings.Repeat("x", 300), "#" + strings.Repeat("x", 301),
}

// wantDistinctOwners checks that the backend does not mistake other for owner.
func wantDistinctOwners(t *trial, owner, other string) {
	t.Helper()
	t.key += "'"
	mine := t.newLease(longTTL)
	unique := strings.NewReplacer("#", mine.Owner)
	mine.Owner = unique.Replace(owner)
	mine, err := t.tryAcquire(t.b, mine)
	if err != nil {
		t.Fatalf("Acquire of a free key by the owner %q (# stands for random letters): %v, want a grant, as an owner is any bytes", owner, err)
	}
	t.relyOn(mine)
	theirs := mine
	theirs.Owner = unique.Replace(other)
	t.wantError(fmt.Sprintf("Acquire by the owner %q while %q holds", other, owner), errorOf(t.tryAcquire(t.peer, theirs)), backend.ErrHeld)
	t.wantErrLost("Renew by a similar owner", func() error { return t.peer.Renew(t.ctx, theirs) })
	t.wantReleaseLost("by a similar owner", t.peer, theirs)
	t.mustRenew(t.b, mine)
	t.mustRelease(t.b, mine)
}
