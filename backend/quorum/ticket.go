package quorum

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// ticket is what a caller's ticket says: how often it has waited, and the ticket that is shown
// to the nodes, empty if none is.
//
// The ticket shown is unique, and begins with the time at which the caller came, in
// decimal microseconds. A node that keeps a line orders it by that.
type ticket struct {
	waited   int
	forNodes string
}

func parseTicket(text string) ticket {
	if text == "" {
		return ticket{}
	}
	waited, shown, _ := strings.Cut(text, " ")
	n, _ := strconv.Atoi(waited) // no number: never waited
	return ticket{n, shown}
}

func (t ticket) String() string {
	if t.forNodes == "" {
		return strconv.Itoa(t.waited)
	}
	return strconv.Itoa(t.waited) + " " + t.forNodes
}

// Queuer is what a node offers, besides Wait and Clock, that serves its waiters in the
// order of their tickets and tells each of its turn. A ticket begins with a time, in
// decimal microseconds. Where a majority of the nodes queue, all waiters of the quorum
// stand in one line.
//
// It is about order alone: on its turn a waiter is not granted the key, but the node
// refuses it to all others for a moment. Where the news of a turn can get lost, the node's
// Wait polls for it.
type Queuer interface {
	// Queues says whether the node does so, as it may depend on its settings.
	Queues() bool
}

// spread is how far those who were woken at once are spread.
func (t ticket) spread() time.Duration { return firstSpread << min(t.waited, maxDoublings) }

// pause keeps the caller from those who were woken with it; in line it is woken alone.
func (t ticket) pause(ctx context.Context, owner string) {
	if t.waited > 0 && t.forNodes == "" {
		sleep.For(ctx, jitter.Of(owner, 2*t.waited, t.spread()))
	}
}

// newTicket is a ticket to show, for a caller whose first attempt has this owner, by
// the median of the nodes' clocks; empty, if fewer than a majority queue and have
// told of theirs.
func (q *Backend) newTicket(owner string) string {
	var all []time.Duration
	for _, n := range q.nodes {
		if n.clock == nil || n.queuer == nil || !n.queuer.Queues() {
			continue
		}
		if ahead, _, ok := n.clock.Clock(); ok {
			all = append(all, ahead)
		}
	}
	if len(all) < q.majority {
		return ""
	}
	slices.Sort(all)
	// Our wall clock may have been set since: what counts is how it went on.
	now := q.createdAt.Round(0).Add(time.Since(q.createdAt)).Add(all[len(all)/2])
	return strconv.FormatInt(now.UnixMicro(), 10) + "-" + strconv.FormatInt(int64(jitter.Of(owner, -1, 1<<62)), 36)
}
