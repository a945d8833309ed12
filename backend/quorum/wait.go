package quorum

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
)

const (
	pollMax      = time.Second     // a waiter tries again at least this often
	pollInQueue  = 2 * time.Second // and this often if it is in a queue
	pollsSkipped = 30              // the polls that it skips while a majority of the nodes watch for its turn

	agreeDelay     = time.Millisecond // the time after the first node for a majority to agree on a turn
	agreeDoublings = 8                // it doubles this often for a waiter that came too early: a minority may never agree

	firstSpread  = 500 * time.Microsecond // the first random pause of waiters that are woken at once
	maxDoublings = 5                      // it doubles this often
)

// Wait returns a hint when a majority of the nodes say that it is the caller's turn, a moment after
// the first one does, or after a random time of up to two seconds. While the caller is in the
// queues of a majority, that time is up to a minute, since those nodes poll for it. The hint has a
// Key if the caller had to queue on so many nodes that the key was not free on a majority.
//
// Waiters have the same order on all nodes that keep a queue, because a ticket begins with the
// median of the nodes' clocks and not with the client's. If too few nodes keep a queue, all waiters
// are woken at once and could split the vote. So each pauses before it returns, for a random time
// that grows with the number of its waits.
func (q *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := want.Validate(); err != nil {
		return backend.Lease{}, err
	}
	if q.inFlight.Closed() { // Close does not wait for it
		return backend.Lease{}, q.wrap("wait", want.Key, ErrClosed)
	}
	t := parseTicket(want.Ticket)
	if t.forNodes == "" {
		t.forNodes = q.newTicket(want.Owner)
	}
	want.Ticket = t.forNodes
	c := q.order.begin(want.Key, want.Owner)
	defer c.end()
	defer c.noteTicket(t.forNodes)

	_, held, granted := q.awaitHint(ctx, want, c, t)
	contended := held > len(q.nodes)-q.majority
	if !granted { // else others would wait for that node meanwhile
		t.pause(ctx, want.Owner)
	}
	if err := ctx.Err(); err != nil {
		seen := backend.Lease{}
		if contended {
			seen.Key = want.Key
		}
		return seen, q.wrap("wait", want.Key, err)
	}
	t.waited++
	hint := backend.Lease{Ticket: t.String(), Shared: q.readersPassWaiters()}
	inQueue := t.forNodes != ""
	if inQueue && contended {
		hint.Key = want.Key
	}
	return hint, nil
}

// readersPassWaiters reports whether a majority of the nodes forget a waiting writer. A node that is no
// Queuer sees it at most during Wait, which ends at each poll, and then lets in the readers behind it.
func (q *Backend) readersPassWaiters() bool {
	forgetful := 0
	for _, n := range q.nodes {
		if n.waiter == nil || n.queuer == nil {
			forgetful++
		}
	}
	return forgetful >= q.majority
}

// awaitHint returns when one node's Wait does, or when it is time to poll. If the nodes keep
// queues, or grant keys to waiters, it waits a moment longer for a majority. It returns the
// nodes that gave a hint, how many saw another holder, and whether one has granted the key.
func (q *Backend) awaitHint(ctx context.Context, want backend.Lease, c *call, t ticket) (hinted []int, held int, granted bool) {
	var queues atomic.Int32
	answers, waiters, stop := q.askWaiters(ctx, want, c, &queues)
	defer func() { held = stop() }()
	every := pollAfter(want.Owner, t, waiters > 0)
	poll := time.NewTimer(every)
	defer poll.Stop()
	for polls := 0; ; {
		select {
		case got := <-answers:
			hinted = append(hinted, got.node)
			granted = granted || got.value.TTL > 0
		case <-poll.C:
			polls++
			nodesWatch := int(queues.Load()) >= q.majority
			if len(hinted) > 0 || polls == pollsSkipped || !nodesWatch {
				return
			}
			poll.Reset(every)
			continue
		case <-ctx.Done():
			return
		}

		oneIsEnough := t.forNodes == "" && !granted // without queues there is no turn to agree on
		if oneIsEnough || len(hinted) >= q.majority {
			return
		}
		if len(hinted) == 1 {
			// From now on the timer limits the wait for the other nodes.
			patience := agreeDelay << min(t.waited, agreeDoublings)
			poll.Reset(patience + jitter.Of(want.Owner, 2*t.waited, t.spread()))
		}
	}
}

// askWaiters calls Wait on the nodes that have it, and returns their number. The next call for this
// owner may begin only after stop, which returns how many nodes saw another holder. queues counts
// the nodes in whose queue the caller is at each moment.
func (q *Backend) askWaiters(ctx context.Context, want backend.Lease, c *call, queues *atomic.Int32) (hints <-chan grant, asked int, stop func() (held int)) {
	ctx, cancel := context.WithCancel(ctx)
	answers := make(chan grant, len(q.nodes))
	var seen atomic.Int32
	var waits sync.WaitGroup
	now := time.Now()
	for _, n := range q.nodes {
		if n.waiter == nil || n.health.at(now).aside {
			continue
		}
		asked++
		c.noteSend(n.index)
		waits.Go(func() {
			if want.Ticket != "" && n.queuer != nil && n.queuer.Queues() {
				queues.Add(1)
				defer queues.Add(-1)
			}
			got, err := n.waiter.Wait(ctx, n.withOwnerSuffix(want))
			isHintOrError := err != nil || got.TTL == 0
			if got.Key != "" && isHintOrError { // a grant has its Key in any case
				seen.Add(1)
			}
			if err == nil {
				answers <- grant{node: n.index, value: got}
			}
		})
	}
	return answers, asked, func() int {
		cancel()
		waits.Wait()
		return int(seen.Load())
	}
}

// pollAfter returns when to try again without a hint. That is later if the nodes give hints.
func pollAfter(owner string, t ticket, hints bool) time.Duration {
	longest := pollMax
	switch {
	case !hints:
		longest = min(pollMax, 20*time.Millisecond<<min(t.waited, maxDoublings))
	case t.forNodes != "":
		longest = pollInQueue
	}
	return longest/2 + jitter.Of(owner, 2*t.waited+1, longest/2)
}
