package acquire

import (
	"sync/atomic"
	"time"
)

// longestOutagePause is the longest pause between attempts at a server that refuses calls.
const longestOutagePause = time.Second

// Outage is a time in which the backend is unavailable. A Client has one Outage for all keys. Each key also
// has its own, since one part of a cluster can be unavailable while the others answer.
//
// The zero value is no outage. It may be used concurrently.
type Outage struct {
	err     atomic.Pointer[error] // of the last call that failed; nil if there is no outage
	since   atomic.Int64          // the time at which it began
	watched atomic.Int64          // the end of the last wait for the backend

	backlogged atomic.Bool
}

// Backlogged reports whether the key's last Acquire has got no slot so far, and no holder was seen.
func (o *Outage) Backlogged() bool { return o.backlogged.Load() }

// Failure returns the last error, or nil if there is no outage.
func (o *Outage) Failure() error {
	if err := o.err.Load(); err != nil {
		return *err
	}
	return nil
}

// failed notes that a call which began at the given time has failed now.
func (o *Outage) failed(err error, began, now, patience time.Duration) {
	o.since.Store(int64(o.startedAt(began, patience)))
	o.watchedUntil(now)
	o.err.Store(&err)
}

// watchedUntil notes that a caller is waiting for the backend until t.
func (o *Outage) watchedUntil(t time.Duration) { o.watched.Store(max(o.watched.Load(), int64(t))) }

// end notes that the backend has answered.
func (o *Outage) end() {
	if o.err.Load() != nil { // read first: mostly there is no outage, and a write costs more
		o.err.Store(nil)
	}
}

// startedAt returns the time at which the current outage began, or now if there is none. Time in which
// nobody was waiting does not count, since the backend may have been healthy then.
func (o *Outage) startedAt(now, patience time.Duration) time.Duration {
	since := time.Duration(o.since.Load())
	unwatched := now - time.Duration(o.watched.Load())
	switch {
	case o.err.Load() == nil, unwatched > patience:
		return now
	case unwatched > longestOutagePause:
		since += unwatched
	}
	return min(now, since)
}
