package acquire

import (
	"math/bits"
	"sync"
	"time"
)

const (
	// releaseGap is the longest time from a confirmed release to a call that begins with Wait. Only an
	// Acquire reports an outage at once and keeps to Config.Patience. So a call skips the Acquire only if a release
	// has just shown that the server is up. A later outage is like an outage that begins while a call waits.
	releaseGap = time.Millisecond

	// checkEvery is the distance between the calls of a long streak that begin with an Acquire.
	checkEvery = 32

	// maxStreaks bounds the keys that a Client remembers.
	maxStreaks = 256
)

// contention remembers the keys for which one call after another had to wait in the backend's
// queue. The next call of such a key joins the queue at once, and saves the Acquire that would be
// refused: one of the three requests of a contended cycle.
//
// A grant does not say whether Wait found the key free. So some calls of a streak still begin with
// an Acquire, and the streak ends if that succeeds.
type contention struct {
	enabled bool // by backend.Stack.MayWaitFirst

	mu      sync.Mutex
	streaks map[string]streak
}

// streak counts the calls of a key that got it from the queue, one after the other.
type streak struct {
	length   uint
	released time.Time // when the backend confirmed the release of the last grant; zero before that
}

// take removes the streak of a key, and returns its length, and whether this call begins with Wait.
func (c *contention) take(key string) (length uint, waitFirst bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.streaks[key]
	delete(c.streaks, key)
	justReleased := time.Since(s.released) <= releaseGap
	return s.length, justReleased && skipsAcquire(s.length)
}

// released notes that the backend has confirmed the release of key.
func (c *contention) released(key string) {
	if !c.enabled {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if s, ok := c.streaks[key]; ok {
		s.released = time.Now()
		c.streaks[key] = s
	}
}

// put stores the streak of a key that was just granted.
func (c *contention) put(key string, length uint) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streaks == nil || len(c.streaks) >= maxStreaks {
		c.streaks = make(map[string]streak) // forget all keys; a key that is still contended soon has a new streak
	}
	c.streaks[key] = streak{length: length}
}

// skipsAcquire reports whether the call after a streak of this length begins with Wait. It does not
// after 0, 1, 2, 4, 8 and so on, so a short contention costs few needless Waits.
func skipsAcquire(length uint) bool {
	zeroOrPowerOfTwo := bits.OnesCount(length) <= 1
	return !zeroOrPowerOfTwo && length%checkEvery != 0
}
