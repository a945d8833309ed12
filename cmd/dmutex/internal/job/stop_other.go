//go:build unix && !linux

package job

import "os"

// stopSelfIf stops this process if needed reports true, and returns when it is continued. It is not
// atomic: a SIGCONT between the check and the stop has no effect.
func stopSelfIf(needed func() bool) {
	if needed() {
		stopSelf(os.Getpid())
	}
}
