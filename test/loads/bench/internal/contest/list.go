package contest

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// listClient pops the only element of a list, and pushes it back. The server serves blocked clients
// in order of arrival, so this is the lower bound for a fair lock. It is not a usable lock: a
// client that dies with the element blocks everybody.
type listClient struct {
	c    *goredis.Client
	wait *goredis.Conn // where BLPOP blocks
	id   int64
	err  error
}

func newList(s *spec) *listClient {
	l := &listClient{c: dial(s.Addrs[0])}
	l.wait = l.c.Conn()
	l.id, l.err = l.wait.ClientID(context.Background()).Result()
	return l
}

func (l *listClient) Close() {
	l.wait.Close()
	l.c.Close()
}

func (l *listClient) Mutex(key string) Lock {
	ctx := context.Background()
	if first, err := l.c.SetNX(ctx, key+":made", 1, 0).Result(); err != nil {
		l.err = err
	} else if first {
		l.err = l.c.RPush(ctx, key, 1).Err()
	}
	return &listLock{l, key}
}

type listLock struct {
	*listClient
	key string
}

func (l *listLock) Lock(ctx context.Context) error {
	if l.err != nil {
		return l.err
	}
	stop := context.AfterFunc(ctx, func() { l.c.ClientUnblock(context.Background(), l.id) })
	defer stop()
	for ctx.Err() == nil {
		// The unblock may arrive before BLPOP does, so ctx is checked every second.
		err := l.wait.BLPop(context.Background(), time.Second, l.key).Err()
		if err != goredis.Nil {
			return err
		}
	}
	return ctx.Err()
}

func (l *listLock) Unlock() error { return l.c.RPush(context.Background(), l.key, 1).Err() }
func (l *listLock) Token() int64  { return 0 }
