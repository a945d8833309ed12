package cas

import "time"

// draft is a record between a read and the conditional write that may follow. It knows nothing of
// the rules of a lock.
type draft struct {
	record            // with the changes so far
	reading           // of the read
	left    remaining // at the read

	// The condition of the write.
	version string // empty if there was no record
	data    []byte // as stored with that version
	guessed bool   // there was no read, so the store has to check data, earliest and latest too

	dirty  bool // the record has to be written
	claims bool // the write takes the key or a queue entry, so it has to be cancelled if it gets no answer
}

// remaining has an upper bound for the rest of each period of a record.
type remaining struct{ term, park, shown, turn, sweep time.Duration }

func (d *draft) exists() bool { return d.version != "" }

// begin returns a period that begins at the read, for the caller to put into the record.
func (d *draft) begin(length time.Duration) period {
	d.dirty = true
	roundedUp := (length + time.Millisecond - 1).Milliseconds()
	return period{Stamp: newStamp(), Length: roundedUp, Ends: d.endOf(length)}
}

// extend is like begin, but the result does not end before old, by either clock. left is the rest
// of old.
func (d *draft) extend(old period, left, length time.Duration) period {
	if left <= 0 {
		return d.begin(length)
	}
	p := d.begin(max(length, left))
	if d.hasClock() {
		// left is only an upper bound. Counting it from this read would move the end with each call.
		p.Ends = max(d.endOf(length), old.Ends)
	}
	return p
}

// keep marks the record as used for ttl from now, in case it is written. An unanswered Swap that
// creates the record would succeed after a sweep, so the record has to outlast that Swap's term.
func (d *draft) keep(ttl time.Duration) {
	if d.hasClock() {
		d.Keep = max(d.Keep, d.latest.Add(ttl).UnixMicro())
	}
}

// stored notes that the write has succeeded. The draft can then be changed and written again.
func (d *draft) stored(version string, data []byte) {
	d.version = version
	d.data = data
	d.guessed = false
	d.dirty = false
	d.claims = false
}
