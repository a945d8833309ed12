package cas

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// turnLength is how long a free key is reserved for the first waiter.
const turnLength = 2 * time.Second

// state is a record as one call has read it, with the changes that the call makes. Its methods
// are the rules of a lock. They do no I/O, and replace slices instead of changing them, so a
// state can be copied.
//
// A key is in one of three states:
//
//	held      Owner is set, and its term or its park lasts; it is revoked if Owner is in Retired
//	reserved  Owner is empty, and the turn of Queue[0] lasts
//	free      otherwise; the record may still name an owner or a turn that has run out
type state struct {
	record
	version string
	dirty   bool // the record has to be written

	asked            time.Time     // the local time before the read
	earliest, latest time.Time     // as in Entry
	clock            backend.Token // the store's clock as a token; zero if it has none
	left             remaining
	outdated         bool // others may have had larger tokens than this lease: see lateCreates
}

// remaining has an upper bound for the rest of each period of a record.
type remaining struct{ term, park, shown, turn, sweep time.Duration }

func (s *state) held() bool               { return s.Owner != "" && max(s.left.term, s.left.park) > 0 }
func (s *state) heldBy(me string) bool    { return s.held() && s.Owner == me && !s.isRetired(me) }
func (s *state) isRetired(me string) bool { return slices.Contains(s.Retired, me) }

// overdue reports whether the holder should have renewed by now. Waiters may be the cause, since
// their writes make its writes fail.
func (s *state) overdue() bool {
	left := s.left.term
	if s.Term.Ends != 0 && !s.latest.IsZero() {
		// Ends was made from an upper bound too, so the margins of a coarse clock cancel out.
		left = min(left, time.UnixMicro(s.Term.Ends).Sub(s.latest))
	}
	return s.held() && s.left.park == 0 && !s.isRetired(s.Owner) && left < s.Term.length()/2
}

// holdToken is the token by which others know the hold.
func (s *state) holdToken() backend.Token {
	if s.Holder != nil {
		return s.Holder.Token
	}
	return s.Token
}

// begin returns a period of d that begins at the read.
func (s *state) begin(d time.Duration) period {
	s.dirty = true
	p := period{Stamp: newStamp(), Length: int64((d + time.Millisecond - 1) / time.Millisecond)}
	if !s.latest.IsZero() {
		p.Ends = max(s.latest.Add(d).UnixMicro()+1, 1)
	}
	return p
}

// extend is like begin, but the result does not end before old, by either clock.
func (s *state) extend(old period, left, d time.Duration) period {
	if left <= 0 {
		return s.begin(d)
	}
	p := s.begin(max(d, left))
	if p.Ends != 0 {
		p.Ends = max(s.begin(d).Ends, old.Ends)
	}
	return p
}

// admit reports whether me may have the key now. When a lease or a turn has run out, a caller that
// waits starts the turn of the next waiter, and one that only tries goes first: otherwise dead
// waiters could keep a cron job from running.
func (s *state) admit(me string, waits bool) bool {
	isFirst := func() bool { return len(s.Queue) == 0 || s.Queue[0] == me }
	switch {
	case s.isRetired(me):
		return false
	case s.held():
		return s.Owner == me
	case isFirst():
		return true
	case s.left.turn > 0:
		return false
	case s.Turn.isSet():
		s.Queue = s.Queue[1:] // it has missed its turn
	}
	if isFirst() || !waits {
		return true
	}
	s.free()
	return false
}

// grant makes me the owner, or starts its term anew.
func (s *state) grant(me string, want backend.Lease) (backend.Lease, error) {
	if s.heldBy(me) && !s.outdated {
		s.Term = s.extend(s.Term, s.left.term, want.TTL)
	} else {
		if s.Token >= backend.MaxToken {
			return backend.Lease{}, &backend.InvalidError{Field: "Token", Reason: "can't be reached: the key has had the largest token"}
		}
		s.leave(me)
		s.free()
		// A late write can bring a deleted record back with an old counter. So each token is at
		// least the clock, and not only the first.
		s.Token = max(s.Token+1, s.clock)
		s.Owner, s.First, s.Term, s.Turn = me, s.Token, s.begin(want.TTL), period{}
	}
	s.Token = max(s.Token, want.Token)
	want.Token, want.First = s.Token, s.First
	return want, nil
}

// free removes the lease, and starts the turn of the first waiter.
func (s *state) free() {
	s.Owner, s.First, s.Holder, s.dirty = "", 0, nil, true
	s.Term, s.Park, s.Turn = period{}, period{}, period{}
	s.left.term, s.left.park, s.left.turn = 0, 0, 0
	if len(s.Queue) > 0 {
		s.Turn, s.left.turn = s.begin(turnLength), turnLength
	}
}

// join puts me at the end of the queue. If that is full, the waiter polls until there is room.
func (s *state) join(me string) {
	if len(s.Queue) < maxQueue && !slices.Contains(s.Queue, me) {
		s.Queue, s.dirty = append(slices.Clip(s.Queue), me), true
	}
}

// leave takes me out of the queue, and passes its turn on.
func (s *state) leave(me string) {
	i := slices.Index(s.Queue, me)
	if i < 0 {
		return
	}
	s.Queue, s.dirty = slices.Concat(s.Queue[:i], s.Queue[i+1:]), true
	if i == 0 && s.Owner == "" {
		s.free()
	}
}

// retire refuses all further calls of the owner.
func (s *state) retire() {
	s.Retired = append(slices.Clip(s.Retired[max(0, len(s.Retired)+1-maxRetired):]), s.Owner)
	s.dirty = true
}

// keep marks the record as used for ttl from now, in case it is written. An unanswered Swap that
// creates the record would succeed after a sweep, so the record has to outlast that Swap's term.
func (s *state) keep(ttl time.Duration) {
	if !s.latest.IsZero() {
		s.Keep = max(s.Keep, s.latest.Add(ttl).UnixMicro())
	}
}

// lost is the answer to an owner that does not hold the key. An earlier Swap of that owner may
// still be on its way. If the key is held, the version has changed since, and that Swap will fail.
// If it is not, only a write makes sure of that.
func (s *state) lost(ttl time.Duration) error {
	s.keep(ttl)
	s.dirty = s.dirty || !s.held()
	return backend.ErrLost
}

func (s *state) describe(token backend.Token, by backend.Holder) {
	s.Holder = &description{Token: token, By: by, Shown: s.begin(backend.DescribedFor)}
}

func (s *state) inspection() backend.Inspection {
	if !s.held() {
		return backend.Inspection{Waiting: len(s.Queue)}
	}
	seen := backend.Inspection{
		Held: true, Revoked: s.isRetired(s.Owner), Parked: s.left.park > 0,
		Token: s.holdToken(), Left: max(s.left.term, s.left.park), Waiting: len(s.Queue),
	}
	if s.Holder != nil && !seen.Revoked && (seen.Parked || s.left.shown > 0) {
		seen.Holder = new(s.Holder.By)
	}
	return seen
}

// lastUse is the latest time, in µs by the store's clock, that the record depends on. It returns
// false if a period has no end by that clock. The counter is the time of the last grant, or later.
func (r *record) lastUse() (int64, bool) {
	last := max(int64(r.Token), r.Keep)
	for _, p := range []period{r.Term, r.Park, r.Turn, r.Sweep} {
		if p.isSet() && p.Ends == 0 {
			return 0, false
		}
		last = max(last, p.Ends)
	}
	return last, true
}
