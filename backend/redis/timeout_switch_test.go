package redis_test

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// timeoutSwitch makes a client's read time-out count only while a test keeps answers back. A short
// time-out that always counted would let no call through on a busy machine.
type timeoutSwitch struct{ on atomic.Bool }

// control is an edit for defaultClient, which puts the client's connections under s.
func (s *timeoutSwitch) control(o *goredis.Options) {
	o.WriteTimeout = redistest.Patience
	dial := goredis.NewDialer(o)
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return switchedConn{conn.(*net.TCPConn), s}, nil
	}
}

type switchedConn struct {
	*net.TCPConn // go-redis checks idle connections by its SyscallConn
	timeouts     *timeoutSwitch
}

func (c switchedConn) SetReadDeadline(deadline time.Time) error {
	if !deadline.IsZero() && !c.timeouts.on.Load() {
		deadline = deadline.Add(redistest.Patience)
	}
	return c.TCPConn.SetReadDeadline(deadline)
}
