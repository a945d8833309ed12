package quorum

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// ticket is a parsed Lease.Ticket. It holds how many times the caller has waited, and the ticket to
// send to the nodes, which may be empty.
//
// The nodes' ticket is unique, and begins with the caller's time of arrival in decimal
// microseconds. A node orders its queue by that time.
type ticket struct {
	waitCount int
	forNodes  string
}

func parseTicket(text string) ticket {
	if text == "" {
		return ticket{}
	}
	waited, forNodes, _ := strings.Cut(text, " ")
	n, _ := strconv.Atoi(waited) // zero if it is no number
	return ticket{max(n, 0), forNodes}
}

func (t ticket) String() string {
	if t.forNodes == "" {
		return strconv.Itoa(t.waitCount)
	}
	return strconv.Itoa(t.waitCount) + " " + t.forNodes
}

// rank returns the caller's time of arrival, or zero if it is in no queue.
func (t ticket) rank() int64 {
	arrival, _, _ := strings.Cut(t.forNodes, "-")
	rank, _ := strconv.ParseInt(arrival, 10, 64) // zero if it is no number
	return rank
}

// Queuer is an optional interface of a node that also has Wait and Clock. Such a node serves its
// waiters in the order of their tickets, and notifies each waiter when its turn comes. A ticket
// begins with a time in decimal microseconds. If a majority of the nodes have queues, all waiters
// of the quorum form one queue.
//
// The queue decides only the order. On a waiter's turn the node does not grant it the key, but
// briefly refuses the key to all others. If a notification can get lost, the node's Wait polls. The
// hint that Wait returns has its Key set only if the caller had to wait for its turn.
//
// Whether or not it keeps a queue, a Queuer refuses new readers while a writer waits, even between
// two of the writer's calls of Wait.
type Queuer interface {
	// Queues reports whether the node keeps a queue, which may depend on its settings.
	Queues() bool
}

// pauseRanges lists the upper limit of a waiter's random pause for its first wait, its second wait,
// and so on. After the last entry the list starts over. Otherwise a long-time waiter would always
// pause longer than a newcomer.
var pauseRanges = [...]time.Duration{0, time.Millisecond, 2 * time.Millisecond, 4 * time.Millisecond, 8 * time.Millisecond, 16 * time.Millisecond}

// pause sleeps for a random time, so that waiters that were woken together don't all retry at once.
// A caller in a queue is woken alone, and does not pause.
func (t ticket) pause(ctx context.Context, owner string) {
	spread := pauseRanges[t.waitCount%len(pauseRanges)]
	if spread > 0 && t.forNodes == "" {
		sleep.For(ctx, jitter.Of(owner, 2*t.waitCount, spread))
	}
}

// newTicket returns a ticket for the nodes. It is built from a time of arrival and from owner, the
// owner of the caller's first attempt. The time is the median of the nodes' clocks, unless rank is
// nonzero: rank is the caller's earlier time of arrival, and is used instead. The ticket is empty
// unless a majority of the nodes have queues and known clocks.
func (q *Backend) newTicket(owner string, rank int64) string {
	var all []time.Duration
	for _, n := range q.nodes {
		if n.queuer == nil || !n.queuer.Queues() {
			continue
		}
		if r, known := n.readClock(); known {
			all = append(all, r.ahead)
		}
	}
	if len(all) < q.majority {
		return ""
	}
	slices.Sort(all)
	median := all[len(all)/2]

	// Compute the current time as createdAt plus the monotonic time since then, because the wall
	// clock may have been changed meanwhile.
	now := q.createdAt.Round(0).Add(time.Since(q.createdAt))
	arrival := cmp.Or(rank, now.Add(median).UnixMicro())
	unique := int64(jitter.Of(owner, -1, 1<<62))
	return strconv.FormatInt(arrival, 10) + "-" + strconv.FormatInt(unique, 36)
}
