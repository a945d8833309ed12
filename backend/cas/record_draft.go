package cas

import "time"

// draft is a record between a read and the conditional write that may follow. It knows nothing of
// the rules of a lock.
type draft struct {
	record                   // the record with the changes made so far
	clockReading             // the clocks at the time of the read
	left         periodsLeft // what was left of each period at the time of the read

	// These fields say what the store must still contain for the write to succeed.
	version string // empty if there was no record
	data    []byte // the bytes that are stored with that version

	// guessed is true if the record was predicted instead of read. The store must then accept the
	// write only if its record equals data and its clock is between earliest and latest.
	guessed bool

	dirty bool // the record has to be written

	// makesClaim is set if the write acquires the key or a queue entry. Such a write has to be
	// cancelled if it gets no answer.
	makesClaim bool
}

// periodsLeft has an upper bound for the remaining time of each period of a record.
type periodsLeft struct{ term, park, shown, turn, sweep time.Duration }

func (d *draft) exists() bool { return d.version != "" }

// beginPeriod returns a period that begins at the read, for the caller to put into the record.
func (d *draft) beginPeriod(length time.Duration) period {
	d.dirty = true
	roundedUp := (length + time.Millisecond - 1).Milliseconds()
	return period{Stamp: newStamp(), Length: roundedUp, Ends: d.endOf(length)}
}

// extendPeriod is like beginPeriod, but the new period lasts at least as long as the period old, by
// both the local clock and the store's clock. left is the remaining time of old.
func (d *draft) extendPeriod(old period, left, length time.Duration) period {
	if left <= 0 {
		return d.beginPeriod(length)
	}
	p := d.beginPeriod(max(length, left))
	if d.hasClock() {
		// Use old.Ends, not left. left is only an upper bound, so adding it to the time of this
		// read would push the end further out with each call.
		p.Ends = max(d.endOf(length), old.Ends)
	}
	return p
}

// markUsedFor protects the record from being swept for ttl from now, if the draft gets written. As
// long as the record exists, a delayed Swap that would create it fails. So the record has to exist
// until the lease in such a Swap has expired.
func (d *draft) markUsedFor(ttl time.Duration) {
	if d.hasClock() {
		d.Keep = max(d.Keep, d.latest.Add(ttl).UnixMicro())
	}
}
