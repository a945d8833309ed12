package plainlock

import (
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// Idle makes c's guard believe that its last try was d earlier.
func Idle(c *goredis.Client, d time.Duration) {
	guardOf(c).update(func(s *serverState) { s.lastTry, s.lastRun = s.lastTry.Add(-d), s.lastRun.Add(-d) })
}

// EndPause ends the pause of c's guard.
func EndPause(c *goredis.Client) {
	guardOf(c).update(func(s *serverState) { s.tookOver = time.Time{} })
}

// EndBurst makes c's guard forget that c's idle time has only just ended.
func EndBurst(c *goredis.Client) {
	guardOf(c).update(func(s *serverState) { s.resumedAt = time.Time{} })
}

// HoldLooks takes all turns of c's looks. The function that it returns waits until the next look
// has n keys, and then lets that look begin, but no other.
func HoldLooks(c *goredis.Client) (sendOne func(n int)) {
	l := &guardOf(c).looker
	for range maxLooks {
		l.turns <- struct{}{}
	}
	return func(n int) {
		for keys := 0; keys < n; time.Sleep(time.Millisecond) {
			l.mu.Lock()
			if l.latest != nil {
				keys = len(l.latest.gets)
			}
			l.mu.Unlock()
		}
		<-l.turns
		l.turns <- struct{}{}
	}
}
