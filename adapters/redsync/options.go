package redsync

import (
	"crypto/rand"
	"encoding/base64"
	"strings"
	"time"
)

// settings are the key and the options of a Mutex.
type settings struct {
	key            string
	expiry         time.Duration
	tries          int
	pause          DelayFunc
	driftFactor    float64
	timeoutFactor  float64
	genValue       func() (string, error) // nil: values are random
	retakeOnExtend bool
	failFast       bool
}

func (s *settings) newValue() (string, error) {
	if s.genValue != nil {
		value, err := s.genValue()
		return strings.Clone(value), err
	}
	var random [16]byte
	rand.Read(random[:]) // never fails: it ends the process instead
	return base64.StdEncoding.EncodeToString(random[:]), nil
}

func (s *settings) fractionOfExpiry(share float64) time.Duration {
	return time.Duration(share * float64(s.expiry))
}

// Option changes a Mutex. Apply it only while no call of the Mutex is in progress.
type Option interface {
	Apply(*Mutex)
}

// OptionFunc turns a function into an Option.
type OptionFunc func(*Mutex)

// Apply implements Option.
func (f OptionFunc) Apply(m *Mutex) { f(m) }

// DelayFunc returns the pause before the next try. tries is the number of tries that have failed so
// far, starting at 1.
type DelayFunc func(tries int) time.Duration

// WithExpiry sets how long a lock lasts after Lock or Extend. Default 8 s.
func WithExpiry(d time.Duration) Option {
	return OptionFunc(func(m *Mutex) { m.settings.expiry = d })
}

// WithTries sets the maximum number of tries that Lock makes. An extra try that Lock makes because
// a release has woken it does not count. Default 32.
func WithTries(n int) Option {
	return OptionFunc(func(m *Mutex) { m.settings.tries = n })
}

// WithRetryDelay sets the pause between two tries. Default: from 50 to 250 ms, at random.
func WithRetryDelay(d time.Duration) Option {
	return WithRetryDelayFunc(func(int) time.Duration { return d })
}

// WithRetryDelayFunc is like WithRetryDelay, but calls f for each pause.
func WithRetryDelayFunc(f DelayFunc) Option {
	return OptionFunc(func(m *Mutex) { m.settings.pause = f })
}

// WithDriftFactor sets the fraction of the expiry that Until subtracts, to allow for clocks that
// run at different speeds. Default 0.01.
func WithDriftFactor(share float64) Option {
	return OptionFunc(func(m *Mutex) { m.settings.driftFactor = share })
}

// WithTimeoutFactor sets the time-out of each try, as a fraction of the expiry. Default 0.05.
func WithTimeoutFactor(share float64) Option {
	return OptionFunc(func(m *Mutex) { m.settings.timeoutFactor = share })
}

// WithGenValueFunc makes each Lock take its value from f. Lock calls f again after a failed try
// that some servers may have granted.
//
// Mutexes exclude each other even if their values are equal. So if the reply to a try is lost or
// late, Lock does not undo the try by deleting the key, which might belong to another mutex. The
// key then stays locked on that server until it expires.
//
// Prefer unique values. If the network delays a release or an undo, that request frees any later
// key with the same value, even a key set by a later try of the same Lock.
func WithGenValueFunc(f func() (string, error)) Option {
	return OptionFunc(func(m *Mutex) { m.settings.genValue = f })
}

// WithValue lets the mutex unlock or extend the lock whose Value is v, which another process may
// have taken. Lock does not use it.
func WithValue(v string) Option {
	v = strings.Clone(v)
	return OptionFunc(func(m *Mutex) { m.setLatest(v, nil) })
}

// WithSetNXOnExtend makes Extend set the key again on each server where the key is free. Someone
// else may have held the lock in the meantime.
func WithSetNXOnExtend() Option {
	return OptionFunc(func(m *Mutex) { m.settings.retakeOnExtend = true })
}

// WithFailFast makes a call return as soon as its result is certain. Without this option, the call
// waits up to 50 ms more for the servers that have not answered, unless they were slow or failed
// the last time.
func WithFailFast(on bool) Option {
	return OptionFunc(func(m *Mutex) { m.settings.failFast = on })
}

// WithShufflePools does nothing, since all servers are asked at once.
func WithShufflePools(bool) Option { return OptionFunc(func(*Mutex) {}) }
