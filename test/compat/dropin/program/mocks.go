package main

import (
	"context"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis"
	goredis "github.com/redis/go-redis/v9"
)

func redsyncZeroValues() {
	m := &redsync.Mutex{}
	say("mutex", m.Name(), m.Value(), m.Until().IsZero())
	say("its calls", result(valid(m)), result(m.Extend()), result(m.Unlock()))
	redsync.WithValue("v").Apply(m)
	say("with a value", m.Value(), result(m.UnlockContext(ctx)))
	redsync.WithGenValueFunc(func() (string, error) { return "own", nil }).Apply(m)
	say("lock", describe(m.Lock()), describe(m.TryLock()))

	m = new(redsync.Redsync).NewMutex("k", redsync.WithRetryDelay(0))
	say("of a zero Redsync", m.Name(), describe(m.Lock()), m.Until().IsZero())
	say("its calls", result(valid(m)), result(m.Extend()), result(m.Unlock()))
}

// mockConn grants every lock, and has one reply for all scripts.
type mockConn struct {
	redis.Conn
	reply any
}

func (mockConn) SetNX(string, string, time.Duration) (bool, error) { return true, nil }
func (c mockConn) Eval(*redis.Script, ...any) (any, error)         { return c.reply, nil }
func (mockConn) Close() error                                      { return nil }

type mockPool struct{ conn mockConn }

func (p mockPool) Get(context.Context) (redis.Conn, error) { return p.conn, nil }

func redsyncReplies() {
	for _, reply := range []any{nil, int64(0), int64(1), 1, true, "OK"} {
		m := redsync.New(mockPool{mockConn{reply: reply}}).NewMutex("k", redsync.WithExpiry(time.Hour))
		say("reply", reply, describe(m.Lock()), result(m.Extend()), result(m.Unlock()))
	}
}

// mockScripter has one reply for all scripts.
type mockScripter struct {
	goredis.Scripter
	reply *goredis.Cmd
}

func (m mockScripter) EvalSha(context.Context, string, []string, ...any) *goredis.Cmd { return m.reply }

func replying(reply any, err error) *redislock.Client {
	return redislock.New(mockScripter{reply: goredis.NewCmdResult(reply, err)})
}

func redislockZeroValues() {
	l := &redislock.Lock{}
	say("lock", l.Keys(), l.Token(), l.Metadata())
	for _, client := range []*redislock.Client{replying(int64(1), nil), replying(int64(-3), nil), replying(nil, goredis.Nil), replying(nil, errOwn)} {
		l := &redislock.Lock{Client: client}
		say("with a client", lasts(l), describe(l.Refresh(ctx, time.Hour, nil)), describe(l.Release(ctx)))
	}
}

func redislockReplies() {
	for _, client := range []*redislock.Client{replying(nil, nil), replying("OK", nil), replying(int64(1), nil), replying(nil, goredis.Nil)} {
		l, err := client.Obtain(ctx, "k", time.Hour, nil)
		say("cycle", describe(err), describe(l.Refresh(ctx, time.Hour, nil)), describe(l.Release(ctx)))
	}
}
