package scripted

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
)

// queueLife is how long a queue lasts after a waiter last joined, polled or was put back.
const queueLife = time.Minute

// Wait implements server.Protocol.
func (s *Protocol) Wait(ctx context.Context, want backend.Lease) (got backend.Lease, err error) {
	switch {
	case s.handoff != nil:
		got, err = s.handoff.wait(ctx, want)
	case s.tickets != nil:
		got, err = s.tickets.wait(ctx, want)
	default:
		got, err = s.waitUnordered(ctx, nil, want)
	}
	if err == nil {
		s.contended.noteWait(want.Key)
	}
	return got, err
}

// waitUnordered waits for a hint without joining a queue. q is the ticket queue that the caller respects
// all the same, or nil. The waiter also subscribes to the channels in more.
func (s *Protocol) waitUnordered(ctx context.Context, q *ticketQueue, want backend.Lease, more ...string) (backend.Lease, error) {
	publishDenied := !s.chooseInbox(ctx, want.Key)
	w, err := s.Listen(ctx, want.Key, "", append(more, server.WakeChannel(want.Key))...)
	if err != nil {
		return backend.Lease{}, err
	}
	defer w.Leave()
	w.PublishDenied = publishDenied
	var last server.Reply
	hint, err := w.WaitForHint(ctx, want, func() (_ server.Reply, err error) {
		last, err = s.poll(ctx, q, want)
		return last, err
	})
	if isNewReader := want.Ticket == "" && last.JoinedAt > 0; err == nil && isNewReader && s.tickets == nil {
		// Return the reader's arrival time as its ticket, so that it is among the first readers
		// admitted after the writer.
		hint.Ticket = strconv.FormatInt(last.JoinedAt, 10)
	}
	return hint, err
}

// poll sends one request for a waiter that gets hints. The outcome is Succeeded if an Acquire has a chance
// now. Otherwise the waiter joins the ticket queue q, unless that is nil or the waiter has no ticket.
func (s *Protocol) poll(ctx context.Context, q *ticketQueue, want backend.Lease) (server.Reply, error) {
	switch entry := q.entry(want); {
	case want.Reader:
		r, err := s.runInOrder(ctx, want, readScript, admissionKeys(q, want.Key), s.Value(want), s.readArgs("wait", q, want, "", ticketTime(want.Ticket))...)
		if r.Outcome == server.OwnerReleased {
			r.Outcome = server.Succeeded // end the wait; the Acquire that follows is refused at once
		}
		return r, err
	case entry != "":
		waiters, turn := q.keys(want.Key)
		keys := []string{want.Key, waiters, turn, tombstonesKey(want.Key), counterKey(want.Key)}
		return s.runInOrder(ctx, want, enqueueScript, keys, s.Value(want), entry, s.TurnLife.Milliseconds(), queueLife.Milliseconds())
	}
	// This script also removes the mark from the lock's value, so that the release notifies the waiters.
	return s.askInOrder(ctx, want, waitScript, []string{want.Key, counterKey(want.Key)}, s.Value(want))
}

// dropStaleWaiters empties key's queues of the waiters that joined before a time, unless that is zero.
// A restart or a failover
// can bring back waiters that were served long ago, each of which would cost a turn. Those that still
// wait join again with their next poll.
func (s *Protocol) dropStaleWaiters(ctx context.Context, key string, before time.Time) {
	if before.IsZero() {
		return
	}
	drop := func(queue string) goredis.Cmder {
		return goredis.NewCmd(ctx, "zremrangebyscore", queue, "-inf", before.UnixMicro())
	}
	_ = s.Do(ctx, drop(handoffKey(key)), drop(clockQueueKey(key))) // the user may have no queues
}

// A waiter's entry in a queue names its inbox: the channel on which a release notifies it. Usually
// a process has one inbox for all locks. But a server may reject a script's PUBLISH, and only the
// script sees that error. So a waiter first tests where scripts may publish:
//
//   - If a script may publish only within the slot of its lock, the waiter uses an inbox that is
//     named after the lock.
//   - If a script may not publish at all, the waiter polls. If it can subscribe, it still joins the
//     queue: the subscription shows that it is alive, and a release serves it without a message.

// inboxChoice remembers the results of that test.
type inboxChoice struct {
	perLock atomic.Bool // waiters use an inbox for each lock

	// publishSucceededAt is when a script last succeeded in publishing to the process-wide inbox,
	// or nil if none has.
	publishSucceededAt atomic.Pointer[time.Time]

	warned atomic.Bool // the warning that waiters poll was logged
}

// inboxRetestInterval is how often waiters repeat a test that the process-wide inbox has passed.
const inboxRetestInterval = time.Minute

// inbox returns the channel on which the waiters for a key are notified.
func (s *Protocol) inbox(key string) string {
	if s.inboxes.perLock.Load() {
		return s.lockInbox(key)
	}
	return s.MainSubscriber.Inbox
}

// lockInbox returns an inbox of this process that is in the same slot as key. Spaces separate the
// fields of a queue entry, so a key that contains a space is replaced by a number in the same slot.
func (s *Protocol) lockInbox(key string) string {
	if strings.ContainsFunc(key, unicode.IsSpace) {
		key = client.SlotTag(key)
	}
	return server.WakeChannel(key) + s.MainSubscriber.Inbox
}

// chooseInbox selects a notification channel to which the scripts of key may publish, and returns
// false if there is none. If the server does not answer, the previous choice is kept, and the
// waiter's next request reports the error.
func (s *Protocol) chooseInbox(ctx context.Context, key string) (reachable bool) {
	perLock := s.inboxes.perLock.Load()
	reached := s.inboxes.publishSucceededAt.Load()
	if !perLock && reached != nil && time.Since(*reached) < inboxRetestInterval {
		return true
	}
	// First test the kind of inbox that is already in use, and keep it if it works. Switching to
	// the other kind would leave old entries in the queues.
	channels := []any{s.MainSubscriber.Inbox, s.lockInbox(key)}
	if perLock {
		slices.Reverse(channels)
	}
	r, err := s.runScript(ctx, publishTestScript, []string{key}, &server.Secret{}, channels...)
	// The reply's Position is the index of the first channel that works.
	switch noneWorks, onlyTheOtherWorks := r.Position < 0, r.Position > 0; {
	case err != nil:
	case noneWorks:
		if !s.inboxes.warned.Swap(true) {
			s.MainSubscriber.Log.WarnContext(ctx, "distmutex: the server does not let scripts publish, so waiters poll: "+
				"allow +publish +subscribe +unsubscribe +ping and &distmutex:1:wake*", "server", s.Name)
		}
		return false
	case onlyTheOtherWorks:
		s.inboxes.perLock.Store(!perLock)
	case !perLock:
		s.inboxes.publishSucceededAt.Store(new(time.Now()))
		if s.inboxes.warned.Swap(false) {
			s.MainSubscriber.Log.InfoContext(ctx, "distmutex: the server lets scripts publish again", "server", s.Name)
		}
	}
	return true
}

// queueListener is the Listener of a waiter in a queue.
type queueListener struct {
	server.Listener
	inbox string
}

// listenInQueue subscribes the waiter with the given address to its inbox, and to the channels in more.
func (s *Protocol) listenInQueue(ctx context.Context, key, address string, more ...string) (l queueListener, err error) {
	publishDenied := !s.chooseInbox(ctx, key)
	l.inbox = s.inbox(key)
	l.Listener, err = s.Listen(ctx, key, address, append(more, l.inbox)...)
	l.PublishDenied = publishDenied
	return l, err
}
