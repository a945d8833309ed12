package acquire

import (
	"math/bits"
	"sync"
	"time"
)

const (
	// maxTimeSinceRelease is how soon after a confirmed release a call must start in order to skip
	// its first Acquire and go straight to Wait. Unlike Wait, Acquire reports an outage at once and
	// obeys Config.Patience. So Acquire is skipped only if a release has just shown that the server
	// is up. An outage that begins after that release is handled like any outage during a Wait.
	maxTimeSinceRelease = time.Millisecond

	// callsPerStreakCheck is the number of calls between two checks that a key is still contended.
	// A call checks by sending an Acquire instead of going straight to Wait.
	callsPerStreakCheck = 32

	maxStreaks = 256
)

// contentionTable remembers the keys for which consecutive calls had to wait in the backend's
// queue. The next call for such a key goes straight to Wait, and skips the Acquire that would be
// refused. That saves one of three requests (Acquire, Wait and Release).
//
// A grant from Wait does not say whether the key was free. So some calls of a streak still begin
// with an Acquire, and the streak ends if that Acquire succeeds.
type contentionTable struct {
	enabled bool // the result of backend.Stack.MayWaitFirst

	mu      sync.Mutex
	streaks map[string]waitStreak
}

// waitStreak counts the consecutive calls that got a key only after waiting in the queue.
type waitStreak struct {
	length     uint
	releasedAt time.Time // when the backend confirmed the last grant's release; zero until then
}

// take returns how many consecutive calls had to wait for key, and whether this call should go
// straight to Wait. It removes the key's entry.
func (c *contentionTable) take(key string) (length uint, waitFirst bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.streaks[key]
	delete(c.streaks, key)
	justReleased := time.Since(s.releasedAt) <= maxTimeSinceRelease
	return s.length, justReleased && shouldGoStraightToWait(s.length)
}

func (c *contentionTable) noteRelease(key string) {
	if !c.enabled {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if s, ok := c.streaks[key]; ok {
		s.releasedAt = time.Now()
		c.streaks[key] = s
	}
}

// put records how many consecutive calls had to wait for key, which was just granted.
func (c *contentionTable) put(key string, length uint) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streaks == nil || len(c.streaks) >= maxStreaks {
		// Forget all keys. A key that is still contended soon has a new streak.
		c.streaks = make(map[string]waitStreak)
	}
	c.streaks[key] = waitStreak{length: length}
}

// shouldGoStraightToWait reports whether a call should skip its first Acquire. length is the number
// of consecutive calls that had to wait. The result is false for the lengths 0, 1, 2, 4, 8 and so
// on. Those calls check with an Acquire whether the key is still contended, so that brief
// contention costs few needless Waits.
func shouldGoStraightToWait(length uint) bool {
	zeroOrPowerOfTwo := bits.OnesCount(length) <= 1
	return !zeroOrPowerOfTwo && length%callsPerStreakCheck != 0
}
