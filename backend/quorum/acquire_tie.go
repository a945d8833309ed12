package quorum

import (
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
)

// minTiePause is the shortest time that a tied vote waits before it asks again.
const minTiePause = time.Millisecond

// passiveNode is implemented by the nodes of redis.NewQuorum. Other nodes may undo a refused
// attempt by themselves, and that would free a later grant to the same owner.
type passiveNode interface {
	// LeavesUndoToQuorum reports whether the node sends no release except those of its quorum.
	LeavesUndoToQuorum() bool
}

// isPassiveBackend looks only through the layers of distmutex. Any other layer may send releases,
// so it does not inherit the answer of a node that it wraps or embeds.
func isPassiveBackend(b backend.Backend) bool {
	isOurs := bypass.IsSafe(b)
	if p, ok := b.(passiveNode); ok {
		return (isOurs || !bypass.Inherits[passiveNode](b)) && p.LeavesUndoToQuorum()
	}
	layer, ok := b.(interface{ Unwrap() backend.Backend })
	return ok && isOurs && isPassiveBackend(layer.Unwrap())
}

// tieBreak is the state of a ballot's breakTie.
type tieBreak struct {
	askedAt    time.Time // when the nodes were first asked
	pauseEnds  time.Time // when the refusing nodes may be asked again; zero until there is a tie
	askedAgain bool
}

func (t *tieBreak) hasBegun() bool { return !t.pauseEnds.IsZero() }

// breakTie tries to decide a tie without the remaining nodes, which may be slow. It asks the
// refusing nodes again, at growing intervals, and gives way if one of them then has a younger rival.
//
// So the youngest rival stays, and gets what the others release. Nobody gives way to an older
// lease. That may be an orphan, which only the remaining nodes can outvote, and on those nodes a
// new attempt would have to wait for this attempt and its release.
func (b *ballot) breakTie(now time.Time) {
	// A caller that has the lock already, as at the end of a Transfer, would lose it by giving way.
	mayHold := b.grantedBefore || b.want.Token != 0
	if !b.q.breaksTies || mayHold || !b.isTied() || b.votes.hasUnread() {
		return
	}
	switch {
	case !b.tie.hasBegun():
		b.pauseTie(now)
	case b.tie.askedAgain && b.seesYoungerRival(now):
		b.aside = b.q.allNodes() // give way: without the remaining nodes, the vote is lost
	case b.count(isAskedAgain) > 0:
		// Wait for those answers. If two nodes were asked in turn, their refusals would never meet.
	case !now.Before(b.tie.pauseEnds):
		b.askAgain()
		b.pauseTie(now)
	}
}

// pauseTie lets breakTie run again after about half the time that the vote has taken so far.
func (b *ballot) pauseTie(now time.Time) {
	pause := minTiePause + now.Sub(b.tie.askedAt)/2
	b.tie.pauseEnds = now.Add(pause)
	time.AfterFunc(pause, b.votes.wake)
}

// askAgain repeats the refused requests, with the same owner. It forgets their refusals, since
// those nodes may now grant the lease: the verdict has to count on them, and a failed attempt has
// to release them.
func (b *ballot) askAgain() {
	b.tie.askedAgain = true
	for i, r := range b.replies {
		if r.has(isHeld) {
			b.replies[i] = acquireReply{replyKind: isAwaited | isAskedAgain}
			b.askNode(i, b.want, afterAll)
		}
	}
}
