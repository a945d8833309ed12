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
