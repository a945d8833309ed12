// Package stack prepares the stack of a new goroutine.
package stack

// Grow grows a new goroutine's stack in one step before a call into a client library, while there
// is little to copy. Otherwise the stack doubles several times during the call, which takes up to a
// fifth of its processor time.
//
//go:noinline
func Grow() {
	var frame [8 << 10]byte
	touchFrame(&frame)
}

//go:noinline
func touchFrame(frame *[8 << 10]byte) { frame[0] = 1 }
