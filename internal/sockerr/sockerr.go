// Package sockerr recognizes the error numbers of sockets, on Unix and on Windows.
package sockerr

import (
	"errors"
	"syscall"
)

// These are the numbers of Windows, whose sockets never return syscall.ECONNRESET and the like.
const wsaAborted, wsaReset, wsaTimedOut, wsaRefused syscall.Errno = 10053, 10054, 10060, 10061

// IsHangUp reports whether err has the number for a connection that the other side has closed.
func IsHangUp(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, wsaReset) || errors.Is(err, wsaAborted)
}

// IsRefused reports whether err has the number for a connection that the other side has refused.
func IsRefused(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, wsaRefused)
}

// IsFailure reports whether n is the number for a connection that is refused, broken or timed out.
func IsFailure(n syscall.Errno) bool {
	return IsHangUp(n) || n == syscall.ECONNREFUSED || n == syscall.ECONNABORTED || n == syscall.ETIMEDOUT || n == wsaRefused || n == wsaTimedOut
}
