//go:build !linux

package clock

import "time"

// suspendedSinceBoot assumes that the machine was suspended whenever the wall clock gained on the
// monotonic one. Setting the clock ahead looks the same and may end a hold early, which is safe.
func suspendedSinceBoot(ahead time.Duration) time.Duration { return ahead }
