// Package stack prepares the stack of a new goroutine.
package stack

// Grow grows a new goroutine's stack in one step before a call into a client library, while there
// is little to copy. Otherwise the stack doubles several times during the call, which takes up to a
// fifth of its processor time.
func Grow() { reserveFrame(nil) }

// reserveFrame has a large frame. With a nil argument it does not use the frame, and so need not
// clear it.
//
//go:noinline
func reserveFrame(use func([8 << 10]byte)) {
	if use != nil {
		use([8 << 10]byte{})
	}
}
