package redis

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// hinted orders the waiters where a key's primary can change: behind sentinels, on a cluster, on a Ring
// and through a wrapper. It uses a ticketQueue, with tickets from that primary's clock. A message only tells
// the first waiter to ask, so a message that is lost, stale or miscounted costs order and not exclusion.
//
// A waiter that misses the messages, or lacks the rights for the queue, would never have its turn. It stays
// outside, and competes with the first waiter as Unordered clients do.
type hinted struct {
	poller         // in the queue
	outside poller // without it
	server  *server
}

// poller is a protocol whose waiters get hints.
type poller interface {
	protocol

	// poll is one request of a waiter. Its outcome is succeeded if an attempt has a chance.
	poll(ctx context.Context, want backend.Lease) (reply, error)
}

// unqueued ends the ticket of a caller whose last wait was outside the queue.
const unqueued = "!"

func newHinted(s *server) *hinted {
	return &hinted{poller: ticketQueue{scripted{server: s, hinted: true}}, outside: scripted{server: s}, server: s}
}

func (h *hinted) acquire(ctx context.Context, want backend.Lease, value *secret) (reply, error) {
	var outside bool
	want.Ticket, outside = h.ticketOf(want)
	if outside {
		return h.outside.acquire(ctx, want, value)
	}
	return h.poller.acquire(ctx, want, value)
}

func (h *hinted) release(ctx context.Context, held backend.Lease, value *secret, tombstone time.Duration) (reply, error) {
	held.Ticket, _ = h.ticketOf(held)
	return h.poller.release(ctx, held, value, tombstone)
}

func (h *hinted) wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	ticket, err := h.ticketFor(ctx, want)
	if err != nil {
		return backend.Lease{}, err
	}
	want.Ticket = ticket
	got, err := h.waitWithTicket(ctx, want)
	h.server.owners.update(want, func(s *ownerState) { s.ticket = got.Ticket })
	if err == nil || ctx.Err() == nil && h.server.isTemporary(err) {
		// The Acquire reports an outage. After an error the caller would draw another ticket, and
		// this one would stay in the queue.
		return got, nil
	}
	got.Ticket = backend.RankTicket(cameAt(ticket))
	return got, err
}

// ticketOf returns the ticket with which a lease may be in the queue, and whether it has waited outside.
func (h *hinted) ticketOf(l backend.Lease) (ticket string, outside bool) {
	return strings.CutSuffix(cmp.Or(h.server.owners.state(l).ticket, l.Ticket), unqueued)
}

// ticketFor returns the caller's ticket, or makes one. Usually a recent attempt has shown the primary's clock.
// Otherwise reading the clock takes a request of its own: if the script that joins made the ticket, nobody
// could remove the entry after a lost reply.
func (h *hinted) ticketFor(ctx context.Context, want backend.Lease) (string, error) {
	if ticket, _ := h.ticketOf(want); cameAt(ticket) > 0 {
		return ticket, nil
	}
	now := h.server.contended.now(want.Key)
	rank := cmp.Or(backend.RankOf(want.Ticket), now)
	knowsPrimary := now != 0 || h.server.Route(want.Key) != nil // after a first reply, the client knows where to subscribe
	if rank == 0 || !knowsPrimary {
		r, err := h.server.owners.do(ctx, want, func() (reply, error) {
			return h.server.runScript(ctx, clockScript, []string{want.Key}, &secret{})
		})
		switch {
		case err != nil:
			return "", err
		case r.outcome == ownerReleased:
			return "", backend.ErrHeld
		}
		rank = cmp.Or(rank, r.time.UnixMicro())
	}
	return strconv.FormatInt(rank, 10) + "-" + newWaiterID(), nil
}

// waitWithTicket returns a hint when it is the caller's turn, or when the key has another primary.
func (h *hinted) waitWithTicket(ctx context.Context, want backend.Lease) (hint backend.Lease, err error) {
	hint.Ticket = want.Ticket
	subscriber, err := h.server.subscribers.of(want.Key)
	if err != nil {
		return hint, err
	}
	w, err := h.server.listenInQueue(ctx, subscriber, want.Key, want.Ticket, wakeChannel(want.Key))
	if err != nil {
		return hint, err
	}
	defer w.Leave()
	var last reply
	for {
		mayJoin := w.mayJoin()
		r, queued, err := h.pollOnce(ctx, want, mayJoin)
		if err != nil {
			return hint, last.explainEndless(ctx, err)
		}
		hint.Ticket = want.Ticket
		if !queued {
			hint.Ticket += unqueued
		}
		if r.outcome != lockTaken {
			return hint, nil
		}
		last = r
		hint.Key = want.Key
		var try bool
		if queued {
			try, err = awaitTurn(ctx, w, r)
		} else {
			try, err = awaitOutside(ctx, w, r, mayJoin)
		}
		if err != nil {
			return hint, r.explainEndless(ctx, err)
		}
		if current, _ := h.server.subscribers.of(want.Key); try || current != subscriber {
			return hint, nil
		}
	}
}

// pollOnce polls in the queue if the waiter may join it and the server allows it, and else outside.
func (h *hinted) pollOnce(ctx context.Context, want backend.Lease, mayJoin bool) (r reply, queued bool, err error) {
	if mayJoin {
		r, err = h.poller.poll(ctx, want)
		if !client.IsReply(err) || h.server.isTemporary(err) {
			return r, true, err
		}
	}
	r, err = h.outside.poll(ctx, want)
	return r, false, err
}

// awaitOutside is awaitTurn for a waiter outside the queue. It returns false if the waiter's
// subscription has just begun, so that it can join.
func awaitOutside(ctx context.Context, w listener, r reply, couldJoin bool) (bool, error) {
	_, err := w.Wait(ctx, w.delayOutside(r))
	return couldJoin || !w.mayJoin(), err
}
