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

// DelayFunc returns the pause that follows a number of failed tries, counted from 1.
type DelayFunc func(tries int) time.Duration

// WithExpiry sets how long a lock lasts after Lock or Extend. Default 8 s.
func WithExpiry(d time.Duration) Option {
	return OptionFunc(func(m *Mutex) { m.settings.expiry = d })
}

// WithTries sets how often Lock tries. A try after a wake-up does not count. Default 32.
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

// WithDriftFactor sets the share of the expiry that Until leaves out, for clocks that run at
// different speeds. Default 0.01.
func WithDriftFactor(share float64) Option {
	return OptionFunc(func(m *Mutex) { m.settings.driftFactor = share })
}

// WithTimeoutFactor sets the share of the expiry after which the context of a try ends. Default
// 0.05.
func WithTimeoutFactor(share float64) Option {
	return OptionFunc(func(m *Mutex) { m.settings.timeoutFactor = share })
}

// WithGenValueFunc makes each Lock take its value from f. Lock calls f again after a failed try
// that some servers may have granted.
//
// Mutexes with equal values exclude each other. So a try whose reply was lost or late is not
// undone, since the key might belong to another mutex, and the key blocks that server until the
// expiry. Prefer unique values: a release or an undo that the network delays frees any later key
// with the same value, even a key set by a later try of the same Lock.
func WithGenValueFunc(f func() (string, error)) Option {
	return OptionFunc(func(m *Mutex) { m.settings.genValue = f })
}

// WithValue lets the mutex unlock or extend the lock whose Value is v, which another process may
// have taken. Lock does not use it.
func WithValue(v string) Option {
	v = strings.Clone(v)
	return OptionFunc(func(m *Mutex) { m.setLatest(v, nil) })
}

// WithSetNXOnExtend makes Extend take the key again where it is free. Others may have held it
// meanwhile.
func WithSetNXOnExtend() Option {
	return OptionFunc(func(m *Mutex) { m.settings.retakeOnExtend = true })
}

// WithFailFast makes a call return as soon as its result is certain. By default it gives the
// remaining servers 50 ms more, unless they were slow or failed the last time.
func WithFailFast(on bool) Option {
	return OptionFunc(func(m *Mutex) { m.settings.failFast = on })
}

// WithShufflePools does nothing, since all servers are asked at once.
func WithShufflePools(bool) Option { return OptionFunc(func(*Mutex) {}) }
