package acquire

import (
	"sync/atomic"
	"time"
)

// longestOutagePause is the longest pause between attempts at a server that refuses calls.
const longestOutagePause = time.Second

// Outage is a time in which the backend is unavailable. A Client has one Outage for all keys. Each
// key also has its own, since one part of a cluster can be unavailable while the others answer.
//
// The zero value is no outage. It may be used concurrently.
type Outage struct {
	lastErr     atomic.Pointer[error] // nil if there is no outage
	since       atomic.Int64          // when the outage began
	lastWaitEnd atomic.Int64          // when the last caller's wait for the backend ends

	backlogged atomic.Bool
}

// Backlogged reports whether the key's last Acquire is still unsent because too many requests are
// in flight. An Acquire that polls a key known to be held does not count.
func (o *Outage) Backlogged() bool { return o.backlogged.Load() }

// Failure returns the last error, or nil if there is no outage.
func (o *Outage) Failure() error {
	if err := o.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}

// noteFailure notes that a call which began at the given time has failed now.
func (o *Outage) noteFailure(err error, began, now, patience time.Duration) {
	o.since.Store(int64(o.startedAt(began, patience)))
	o.noteWaitUntil(now)
	o.lastErr.Store(&err)
}

// noteWaitUntil notes that a caller is waiting for the backend until t.
func (o *Outage) noteWaitUntil(t time.Duration) {
	o.lastWaitEnd.Store(max(o.lastWaitEnd.Load(), int64(t)))
}

// end notes that the backend has answered.
func (o *Outage) end() { o.lastErr.Store(nil) }

// startedAt returns the time at which the current outage began, or now if there is none. Time in
// which nobody was waiting does not count, since the backend may have been healthy then.
func (o *Outage) startedAt(now, patience time.Duration) time.Duration {
	since := time.Duration(o.since.Load())
	unwatched := now - time.Duration(o.lastWaitEnd.Load())
	switch {
	case o.lastErr.Load() == nil, unwatched > patience:
		return now
	case unwatched > longestOutagePause:
		since += unwatched
	}
	return min(now, since)
}
