package cas

import (
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// turnLength is how long a free key is reserved for the first waiter.
const turnLength = 2 * time.Second

// mark is the entry of the queue that stands for the whole line. Any other entry is a waiter of a
// client that knows no line.
const mark = "~"

// state is a record as one call has read it, with the changes that the call makes. Its methods
// are the rules of a lock. They do no I/O, and replace slices instead of changing them, so a
// state can be copied.
//
// A key is in one of three states:
//
//	held      Owner is set, and its term or its park lasts; it is revoked if Owner is in Retired,
//	          and shared if Owner stands for readers (readers.go)
//	reserved  Owner is empty, and the turn of Queue[0] lasts
//	free      otherwise; the record may still name an owner or a turn that has run out
type state struct {
	record
	readers []reader // nil unless Owner stands for them
	next    int64    // the places of the line below this number were served or passed over
	note    string   // see pack.go
	version string
	data    []byte // as stored with that version
	guessed bool   // it was not read, so the store has to check data, earliest and latest
	dirty   bool   // the record has to be written
	claims  bool   // the write takes the key or a place, so it has to be cancelled if it gets no answer
	ofGroup bool   // readers held the key at the read
	newTurn bool   // this call has begun the turn

	asked            time.Time     // the local time before the read
	took             time.Duration // the read
	earliest, latest time.Time     // as in Entry
	now              time.Time     // the local clock, within those bounds
	clock            backend.Token // the store's clock as a token; zero if it has none
	left             remaining
	outdated         bool // others may have had larger tokens than this lease: see lateCreates
}

// remaining has an upper bound for the rest of each period of a record.
type remaining struct{ term, park, shown, turn, sweep time.Duration }

func (s *state) held() bool               { return s.Owner != "" && max(s.left.term, s.left.park) > 0 }
func (s *state) heldBy(me string) bool    { return s.held() && s.Owner == me && !s.isRetired(me) }
func (s *state) isRetired(me string) bool { return slices.Contains(s.Retired, me) }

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

func (s *state) marked() bool   { return slices.Contains(s.Queue, mark) }
func (s *state) reserved() bool { return s.Owner == "" && s.left.turn > 0 }

// isFirst reports whether the waiter with this number is the first of all.
func (s *state) isFirst(number int64) bool {
	return len(s.Queue) > 0 && s.Queue[0] == mark && s.next == number
}

// lookIsDue reports whether the taker of a free key reads the line although there is no mark. A far
// waiter can't set one while the record changes in quick succession. So a grant looks if it closely
// follows the last grant or release, once in each second. If tokens don't follow the clock, one in 32
// looks.
func (s *state) lookIsDue(ttl time.Duration) bool {
	const second = 1e6
	if s.clock <= s.Token { // a hash, since a holder may use up tokens in steps of any size
		return s.version != "" && uint64(s.Token)*0x9e3779b97f4a7c15>>59 == 0
	}
	// A busy process has released the key with the TTL for which it asks now.
	sinceRelease := s.latest.Add(ttl).UnixMicro() - s.Keep
	return min(int64(s.clock-s.Token), sinceRelease) < second/2 && s.clock/second != s.Token/second
}

// grant makes me the owner, or starts its term anew.
func (s *state) grant(me string, want backend.Lease) (backend.Lease, error) {
	if want.Reader {
		return s.share(me, want)
	}
	if !s.heldBy(me) || s.outdated {
		if err := s.take(me); err != nil {
			return backend.Lease{}, err
		}
	}
	s.Term = s.extend(s.Term, s.left.term, want.TTL)
	s.Token, s.claims = max(s.Token, want.Token), true
	want.Token, want.First = s.Token, s.First
	return want, nil
}

// take begins a new lease, whose term the caller sets.
func (s *state) take(owner string) error {
	if s.Token >= backend.MaxToken {
		return &backend.InvalidError{Field: "Token", Reason: "can't be reached: the key has had the largest token"}
	}
	s.free()
	// A late write can bring a deleted record back with an old counter. So each token is at
	// least the clock, and not only the first.
	s.Token = max(s.Token+1, s.clock)
	s.Owner, s.First, s.Turn = owner, s.Token, period{}
	return nil
}

// free removes the lease, and starts the turn of the first waiter.
func (s *state) free() {
	s.Owner, s.First, s.Holder, s.readers, s.dirty = "", 0, nil, nil, true
	s.Term, s.Park, s.Turn = period{}, period{}, period{}
	s.left.term, s.left.park, s.left.turn = 0, 0, 0
	if s.newTurn = len(s.Queue) > 0; s.newTurn {
		s.Turn, s.left.turn = s.begin(turnLength), turnLength
	}
}

// setMark makes the mark stand for this number. If it is missing, it is added if there is room.
func (s *state) setMark(number int64) {
	if !s.marked() {
		if len(s.Queue) >= maxQueue {
			return
		}
		s.Queue = append(slices.Clip(s.Queue), mark)
	}
	s.next, s.dirty = number, true
}

// unmark removes the mark of a key that is not held.
func (s *state) unmark() {
	if i := slices.Index(s.Queue, mark); i >= 0 {
		s.Queue = slices.Concat(s.Queue[:i], s.Queue[i+1:])
		s.free()
	}
}

// pop removes the first waiter. The mark goes to the end with the next number, so the line takes
// turns with the other entries.
func (s *state) pop() {
	first := s.Queue[0]
	if s.Queue = s.Queue[1:]; first == mark && s.next > 0 {
		s.setMark(s.next + 1)
	}
}

// retire refuses all further calls of the owner, and of the last readers that it stands for.
func (s *state) retire() {
	all := slices.Clip(s.Retired)
	for _, r := range s.readers {
		all = append(all, r.owner)
	}
	all = append(all, s.Owner)
	s.Retired, s.dirty = all[max(0, len(all)-maxRetired):], true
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
// A reader whose term has ended beside others is removed, for the same reason.
func (s *state) lost(me string, ttl time.Duration) error {
	s.dropReader(me)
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
		Token: s.holdToken(), Left: max(s.left.term, s.left.park), Waiting: len(s.Queue), Readers: len(s.readersBut("")),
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
