package redis_test

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// haste makes a client's read time-out count only while a test keeps answers back. A short
// time-out that always counted would let no call through on a busy machine.
type haste struct{ on atomic.Bool }

// control is an edit for worst, which puts the client's connections under h.
func (h *haste) control(o *goredis.Options) {
	o.WriteTimeout = redistest.Patience
	dial := goredis.NewDialer(o)
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return hastyConn{conn.(*net.TCPConn), h}, nil
	}
}

type hastyConn struct {
	*net.TCPConn // go-redis checks idle connections by its SyscallConn
	haste        *haste
}

func (c hastyConn) SetReadDeadline(deadline time.Time) error {
	if !deadline.IsZero() && !c.haste.on.Load() {
		deadline = deadline.Add(redistest.Patience)
	}
	return c.TCPConn.SetReadDeadline(deadline)
}
