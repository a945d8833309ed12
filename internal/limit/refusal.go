package limit

import (
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/internal/errtext"
)

// ErrBusy is wrapped by the error of a request that gave up waiting for a slot.
var ErrBusy = errors.New("not sent, since earlier requests are still waiting for the store")

// errStoreBehind is the form of ErrBusy for a store that is still answering.
var errStoreBehind = errtext.Reword("not sent, since the store is behind with the requests of this process", ErrBusy)

// ErrWindowFull is the form of ErrBusy for a full window while the store is still answering. Its
// text names mutex.Options.MaxInFlight, with which the user can raise the limit.
var ErrWindowFull = fmt.Errorf("%w (see mutex.Options.MaxInFlight)", errStoreBehind)

// Refusal returns the error for a request that stops waiting for a slot now: ErrBusy, with the
// reason if it is known. An unresponsive store uses up the slots just as a backlog does, so the
// error blames a backlog only while answers are arriving.
func (l *Limiter) Refusal() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	silence := l.silenceLocked()
	switch {
	// Don't blame the store if a limiter made by Fixed has seen no answer: its callers need not
	// call Answered.
	case l.limitsConnections() && l.lastAnswer.IsZero():
		return ErrBusy
	case silence > MaxPeriod:
		return errtext.Reword(fmt.Sprintf("not sent, since earlier requests have had no answer for %v", errtext.Round(silence)), ErrBusy)
	case !l.lastAnswer.After(l.busySince): // no answer yet, so the cause is still unknown
		return ErrBusy
	case l.limitsConnections():
		return errStoreBehind
	}
	return ErrWindowFull
}

// Silence returns for how long requests have been in flight without an answer to any of them.
func (l *Limiter) Silence() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silenceLocked()
}

func (l *Limiter) silenceLocked() time.Duration {
	if l.busySince.IsZero() {
		return 0
	}
	return min(time.Since(l.busySince), time.Since(l.lastAnswer))
}
