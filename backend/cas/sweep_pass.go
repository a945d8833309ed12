package cas

import (
	"encoding/base64"
	"fmt"
	"time"
)

// pass is the progress of one scan of all records, on which clients work in shifts. It is stored in
// the stamp of the control record's period Sweep, since format 1 allows no new field.
type pass struct {
	shift  string    // a random text that names the last shift
	began  time.Time // by the store's clock
	until  time.Time // by the store's clock: no other shift begins before; zero if the pass is complete
	width  int       // the number of Deletes that are sent at once
	cursor string    // of a Pager: the records before it are done
}

const passFormat = "%s %d %d %d %s"

func (p pass) complete() bool { return p.until.IsZero() }

func (p pass) stamp() string {
	var until int64
	if !p.complete() {
		until = p.until.UnixMicro()
	}
	cursor := "/" + base64.RawURLEncoding.EncodeToString([]byte(p.cursor)) // a word even if it is empty
	return fmt.Sprintf(passFormat, p.shift, p.began.UnixMicro(), until, p.width, cursor)
}

// control is the record of controlKey, as the sweep sees it.
type control struct{ *draft }

// pass returns false if the control record has no pass, as after an earlier version has swept. One
// that began in the future does not count either: it would stop the sweeps of short-lived processes
// until the store's clock is there again.
func (c control) pass() (p pass, ok bool) {
	var began, until int64
	var encoded string
	if _, err := fmt.Sscanf(c.Sweep.Stamp, passFormat, &p.shift, &began, &until, &p.width, &encoded); err != nil {
		return pass{}, false
	}
	cursor, err := base64.RawURLEncoding.DecodeString(encoded[1:])
	p.cursor = string(cursor)
	p.began = time.UnixMicro(began)
	p.width = min(max(p.width, minWidth), maxWidth)
	if until != 0 {
		p.until = time.UnixMicro(until)
	}
	inFuture := c.hasClock() && p.began.After(c.latest)
	return p, err == nil && !inFuture
}

// setPass stores p. The next pass is due one Retain after a complete one began. The period of an
// incomplete one only keeps earlier versions from claiming a sweep, which would drop its cursor.
func (c control) setPass(p pass, retain time.Duration) {
	if p.complete() {
		retain = max(retain-c.age(p), time.Millisecond)
	}
	c.Sweep = c.begin(retain)
	c.Sweep.Stamp = p.stamp()
}

// skipPass postpones the first pass of a new store, which has nothing to sweep.
func (c control) skipPass(retain time.Duration) {
	c.setPass(pass{shift: newStamp(), began: c.earliest}, retain)
}

func (c control) age(p pass) time.Duration { return max(c.earliest.Sub(p.began), 0) }

// untilShift returns the time before any client may begin a shift. The period of an earlier version
// does not count, since that version may have done little in it.
func (c control) untilShift() time.Duration {
	switch p, ok := c.pass(); {
	case !ok:
		return 0
	case p.complete():
		return c.left.sweep
	default:
		return min(p.until.Sub(c.earliest), c.left.sweep)
	}
}
