package fencing

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A process that waits for its Source holds the key meanwhile. If it did so again and again, it
// would lock out the others. Several such processes would refuse each other in turn, so that none
// of them would report the outage. So after a failure, the layer checks the Source before it asks
// the backend for the key.
const (
	// failureRetention is longer than a session's longest pause between two attempts.
	failureRetention = time.Minute

	// minSilence is how long a caller that gives up must have waited for the Source to count as
	// unavailable.
	minSilence = time.Second
)

// noteFailure records that the Source was unavailable for a key. A race can make the layer forget
// that early, which only lets one more attempt hold the key.
func (l *layer) noteFailure(key string) {
	if expiry, ok := l.failures.Load(key); ok {
		expiry.(*time.Timer).Reset(failureRetention)
		return
	}
	l.failures.Store(key, time.AfterFunc(failureRetention, func() { l.failures.Delete(key) }))
}

func (l *layer) forgetFailure(key string) {
	if expiry, ok := l.failures.LoadAndDelete(key); ok {
		expiry.(*time.Timer).Stop()
	}
}

// mustCheckSource reports whether checkSource has to succeed before the backend is asked for want.
func (l *layer) mustCheckSource(want backend.Lease) bool {
	_, failed := l.failures.Load(want.Key)
	return failed && !l.holds.isValid(want)
}

// checkSource draws a spare token. If that succeeds, it forgets the key's failure. The caller
// has to forget a failure of the draw that follows too: the check has used up validity, so a slow
// Source might otherwise never be in time.
func (l *layer) checkSource(ctx context.Context, want backend.Lease) error {
	_, err := l.fetchToken(ctx, "acquire", want.Started().Clone(), 0)
	if err == nil {
		l.forgetFailure(want.Key)
	}
	return err
}
