//go:build linux || darwin || dragonfly || freebsd || netbsd || openbsd

package client

import (
	"net"
	"syscall"
)

// hasUnread reports whether c has unread data, or was closed by the other side.
func hasUnread(c net.Conn) (yes bool) {
	sc, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Read(func(fd uintptr) bool {
		var b [1]byte
		_, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		yes = err != syscall.EAGAIN
		return true
	})
	return yes || err != nil
}
