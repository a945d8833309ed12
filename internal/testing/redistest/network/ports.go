package network

import (
	"errors"
	"math/rand/v2"
	"net"
)

// ErrPort means that the port is in use.
var ErrPort = errors.New("the port is taken")

// Reserve picks a port below the range that systems use for outgoing connections. It binds the UDP
// port of the same number, which tells other test processes that the port is taken. Other programs
// are detected only if they have bound the TCP port.
func Reserve() (*net.UDPConn, error) {
	var err error
	for range 100 {
		var c *net.UDPConn
		addr := net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 12000 + rand.IntN(20000)}
		if c, err = net.ListenUDP("udp4", &addr); err != nil {
			continue
		}
		var l net.Listener
		if l, err = net.Listen("tcp4", addr.String()); err == nil {
			l.Close()
			return c, nil
		}
		c.Close()
	}
	return nil, err
}
