package redis

import (
	"sync"
	"time"
)

const (
	// contendedFor is how long a key counts as contended after an attempt has met another owner.
	contendedFor = time.Second

	// maxContended bounds the keys that a Backend remembers.
	maxContended = 256
)

// contendedKeys remembers the keys for which an attempt was refused a moment ago, or had to queue. That saves two
// requests: a waiter takes its ticket from the clock in the attempt's reply, and a release leaves out the native
// command, which fails if somebody waits. Exclusion does not depend on either shortcut.
type contendedKeys struct {
	life time.Duration // contendedFor; tests lengthen it

	mu       sync.Mutex
	readings map[string]clockReading // from the latest such attempt
}

// clockReading is what a server's clock showed in a reply, and when that reply arrived.
type clockReading struct {
	server  time.Time // zero if the reply had no time
	arrived time.Time
}

// note records that a reply has just shown contention for key. serverTime is the clock in that reply.
func (c *contendedKeys) note(key string, serverTime time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readings == nil || len(c.readings) >= maxContended {
		c.readings = make(map[string]clockReading) // a key that is still contended is soon noted again
	}
	c.readings[key] = clockReading{server: serverTime, arrived: time.Now()}
}

// recent returns the reading of a key, and whether the key still counts as contended.
func (c *contendedKeys) recent(key string) (clockReading, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	reading, ok := c.readings[key]
	return reading, ok && time.Since(reading.arrived) < c.life
}

func (c *contendedKeys) has(key string) bool {
	_, ok := c.recent(key)
	return ok
}

// now returns the present time of the key's primary in microseconds, or zero if no recent reply has shown
// it. The result is early by the time that the reply took to arrive. It is never before the attempt, so a
// ticket with this time stays behind all who were waiting then.
func (c *contendedKeys) now(key string) int64 {
	reading, ok := c.recent(key)
	if !ok || reading.server.IsZero() {
		return 0
	}
	return reading.server.Add(time.Since(reading.arrived)).UnixMicro()
}
