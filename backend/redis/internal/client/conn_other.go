//go:build !(linux || darwin || dragonfly || freebsd || netbsd || openbsd)

package client

import "net"

// hasUnread always returns false, since it can't detect unread data on this platform.
func hasUnread(net.Conn) bool { return false }
