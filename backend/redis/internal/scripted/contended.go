package scripted

import (
	"sync"
	"time"
)

const (
	// contentionLife is how long a Protocol remembers what it has seen of a contended key.
	contentionLife = time.Second

	// maxGrantRoundTrip limits how far a queue ticket can be backdated: see noteGrant.
	maxGrantRoundTrip = 10 * time.Millisecond

	maxContendedKeys = 256
)

// contendedKeys remembers the keys for which a caller was recently refused or had to wait. That
// allows two shortcuts, each of which saves a request:
//   - A waiter makes its queue ticket from the server time in the reply to its attempt, instead of
//     asking for the time.
//   - A release after a wait skips the native delete command, which fails if others are waiting.
//
// Exclusion does not depend on either shortcut.
type contendedKeys struct {
	life time.Duration // equals contentionLife, unless a test lengthens it

	mu   sync.Mutex
	keys map[string]contention
}

// contention is what a Protocol has seen of one key.
type contention struct {
	serverTime time.Time // the time in the latest reply; zero if it is unusable
	readAt     time.Time // the local time when serverTime was received
	waitedAt   time.Time // when a caller last waited for the key
}

// noteClock caches the server's clock reading from a reply, for making a queue ticket. A reading
// from a refused attempt can't backdate the ticket of the wait that follows: however slow the reply
// was, the server read its clock after the caller had arrived.
func (c *contendedKeys) noteClock(key string, clock time.Time) {
	c.update(key, func(k *contention) {
		k.serverTime = clock
		k.readAt = time.Now()
	})
}

// noteGrant is noteClock for a grant that was requested at start. It discards the reading if the
// reply was slow, since a backdated ticket would jump the queue.
func (c *contendedKeys) noteGrant(key string, clock, start time.Time) {
	if time.Since(start) > maxGrantRoundTrip {
		clock = time.Time{}
	}
	c.noteClock(key, clock)
}

// noteWait records that a caller's wait for the key has just ended.
func (c *contendedKeys) noteWait(key string) {
	c.update(key, func(k *contention) { k.waitedAt = time.Now() })
}

func (c *contendedKeys) update(key string, change func(*contention)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil || len(c.keys) >= maxContendedKeys {
		// Start with an empty map. A key that is still contended is soon added again.
		c.keys = make(map[string]contention)
	}
	k := c.keys[key]
	change(&k)
	c.keys[key] = k
}

func (c *contendedKeys) get(key string) contention {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.keys[key]
}

func (c *contendedKeys) hadRecentWaiter(key string) bool {
	return time.Since(c.get(key).waitedAt) < c.life
}

// serverNow estimates the current time on the key's primary, in microseconds. It returns zero if no
// recent reply contained the server's time. The estimate lags by the time that the reply spent in
// transit.
func (c *contendedKeys) serverNow(key string) int64 {
	k := c.get(key)
	if k.serverTime.IsZero() || time.Since(k.readAt) >= c.life {
		return 0
	}
	return k.serverTime.Add(time.Since(k.readAt)).UnixMicro()
}

// SetContentionLife is for tests, which must not depend on how soon a key is forgotten.
func (s *Protocol) SetContentionLife(d time.Duration) { s.contended.life = d }
