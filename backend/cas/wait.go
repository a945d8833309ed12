package cas

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// maxPause is the longest time between two reads of a waiter, so that it does not miss its turn.
const maxPause = turnLength / 2

// admit reports whether me, with the given number in the line or zero, may have the key now. When a
// lease or a turn has run out, a caller that waits starts the turn of the next waiter, and one that
// only tries goes first: otherwise dead waiters could keep a cron job from running.
//
// A writer's refusal that changes nothing never depends on the line. So no Swap that was based on the
// same version can grant the key after it. A reader's does, and relies on read to cancel that Swap.
func (c *call) admit(ctx context.Context, s *state, me string, ttl time.Duration, number int64, waits bool) bool {
	switch {
	case s.isRetired(me):
		return false
	case s.shared() && c.joiner != nil:
		return s.reads(me) || c.join(ctx, s)
	case s.held():
		return s.Owner == me
	case s.isFirst(number):
	case len(s.Queue) == 0:
		// A second look would lose each race against callers that only read and write.
		if number > 0 || !c.looked && s.lookIsDue(ttl) {
			c.looked = true
			c.callNext(ctx, s, "")
		}
	case !s.reserved():
		lineMissed := s.Turn.isSet() && s.Queue[0] == mark
		if s.Turn.isSet() {
			s.pop()
		}
		if s.free(); lineMissed {
			s.unmark() // or a client that can't read the line would call numbers for ever
		}
		if !waits {
			return true
		}
		c.callNext(ctx, s, "")
	case s.newTurn && s.marked(): // a foreign holder has left
		c.callNext(ctx, s, "")
	}
	if s.isFirst(number) {
		s.pop()
		return true
	}
	return len(s.Queue) == 0
}

// waiter is one call of Wait.
type waiter struct {
	member
	want backend.Lease
	me   string

	began     time.Time
	contended bool      // another owner was seen
	last      *state    // the result of the last step
	since     time.Time // when the present hold or turn was first seen
	woken     bool      // the last Watch returned nil
	lostRace  bool      // the last step tried to take the key, and ended in a conflict
}

// Wait implements [backend.Waiter]. It joins the key's line, and returns with a grant. The first
// 128 waiters are served in the order in which they joined. One that has died in the last 30 s delays
// the others by two seconds. If the store refuses the line's record, Wait polls.
//
// If a request fails while the caller has a place, Wait returns a hint whose Ticket keeps it.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := want.Validate(); err != nil {
		return backend.Lease{}, err
	}
	w := &waiter{member: member{call: b.call("wait", want.Key), ticket: ticketOf(want)}, want: want, me: digest(want.Owner), began: time.Now()}
	w.joiner = joinerOf(want, w.me)
	b.waiters.Add(1)
	defer b.waiters.Add(-1)
	err := w.ensureTrusted(ctx)
	for err == nil {
		var got *backend.Lease
		if got, err = w.step(ctx); got != nil {
			return *got, nil
		}
	}
	if _, invalid := errors.AsType[*backend.InvalidError](err); !invalid && ctx.Err() == nil && w.last != nil && w.number > 0 {
		return backend.Lease{Key: want.Key, Ticket: w.ticket.String()}, nil
	}
	if w.contended {
		return backend.Lease{Key: want.Key}, w.fail(ctx, err)
	}
	return backend.Lease{}, w.fail(ctx, err)
}

// step reads the lock once, and takes it or waits for the next read. It returns Wait's result, or nil.
func (w *waiter) step(ctx context.Context) (*backend.Lease, error) {
	s, err := w.readAtGate(ctx)
	if err != nil {
		return nil, err
	}
	last := w.last
	if w.last = s; last == nil && w.number == 0 {
		w.arrived = s.now
	}
	if s.isRetired(w.me) {
		return &backend.Lease{}, nil
	}
	if w.admit(ctx, s, w.me, w.want.TTL, w.number, true) {
		return w.take(ctx, s)
	}
	w.contended, w.lostRace = true, false
	if last == nil || last.First != s.First || last.Turn != s.Turn || s.shared() && last.next != s.next {
		w.since = time.Now()
	}
	unchanged := last != nil && last.version == s.version

	err = w.announce(ctx, s)
	conflict := errors.Is(err, ErrConflict)
	if err != nil && !conflict && s.newTurn { // only the mark is optional
		return nil, err
	}
	joined := w.keepPlace(ctx, s)
	if !conflict && (!joined || s.marked()) {
		w.pause(ctx, s, joined, unchanged)
	}
	return nil, nil
}

// take writes the grant. After a conflict it returns neither a lease nor an error.
func (w *waiter) take(ctx context.Context, s *state) (*backend.Lease, error) {
	w.want.Start = s.asked
	got, err := s.grant(w.me, w.want)
	if err == nil {
		err = w.swap(ctx, s)
	}
	if err == nil {
		return &got, nil
	}
	if !errors.Is(err, ErrConflict) {
		return nil, err
	}
	// A far waiter may never see the key held. The first conflict may be with a copy of its own Swap.
	if w.lostRace && w.number == 0 {
		w.keepPlace(ctx, s)
	}
	w.lostRace = true
	return nil, nil
}

// announce writes what admit has changed, and the mark if it is missing. The mark is the only write
// of waiters to a held key, and succeeds once in a hold for all of them. A waiter that is refused the
// line sets it too, for Inspect. Such a writer also does so to stop new readers.
func (w *waiter) announce(ctx context.Context, s *state) error {
	changed := *s
	placed, refused := w.first > 0 && w.number >= max(s.next, 1), w.failures > 0 && s.next == 0
	if s.shared() {
		refused = w.failures > 0 && !w.want.Reader
	}
	if !s.marked() && (placed || refused) {
		changed.setMark(max(s.next, w.first))
	}
	if !changed.dirty {
		return nil
	}
	err := w.swap(ctx, &changed)
	if err == nil {
		*s = changed
	}
	return err
}

// pause returns when the waiter should read the lock again. joined says that it has just written the
// line, and unchanged that the last read found nothing new.
func (w *waiter) pause(ctx context.Context, s *state, joined, unchanged bool) {
	began := time.Now()
	// Nobody announces that a lease or a turn has run out.
	// A coarse clock shows the same rest until its next tick, which is no reason to read without pause.
	rest := max(s.left.term, s.left.park, s.left.turn, min(w.opts.Poll, s.latest.Sub(s.earliest)))
	limit := min(rest+time.Millisecond, maxPause)
	if joined { // the holder may have found the line empty just before, and remove the mark
		limit = min(limit, max(w.opts.Poll, 2*s.took))
	}
	if w.due.After(s.asked) {
		limit = min(limit, w.due.Sub(began))
	}

	if watcher, ok := w.store.(Watcher); ok && w.number > 0 && s.marked() {
		watch, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		err := watcher.Watch(watch, w.key, s.version, waiterName(w.key, w.number))
		inVain := w.woken && unchanged
		if w.woken = err == nil; watch.Err() != nil || w.woken && !inVain {
			return
		}
		if w.woken { // a Watch that never blocks must not cause a busy loop
			sleep.For(ctx, w.opts.Poll-time.Since(began))
			return
		}
	}
	age, ahead := began.Sub(w.since), 0
	switch {
	case w.number > 0:
		ahead = max(slices.Index(s.Queue, mark), 0) + int(min(int64(w.ahead), w.number-s.next))
	case s.next > 0 && len(s.Queue) > 0:
		ahead = maxPlaces
	default: // all poll, and they may be many
		age = began.Sub(w.began)
	}
	if deadline, ok := ctx.Deadline(); ok { // those ahead may all give up
		limit = min(limit, max(deadline.Sub(began)/4, w.opts.Poll, s.took))
	}
	// A hold that has lasted long is likely to last longer, and each waiter ahead takes its time.
	slowest := time.Duration(max(50, w.waiters.Load())) * w.opts.Poll
	poll := min(min(w.opts.Poll+age/8, slowest)*time.Duration(ahead+1), maxPause)
	sleep.For(ctx, min(poll-rand.N(poll/4+1), limit)-time.Since(began))
}
