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
	printResult("mutex", m.Name(), m.Value(), m.Until().IsZero())
	printResult("its calls", describeResult(callValid(m)), describeResult(m.Extend()), describeResult(m.Unlock()))
	redsync.WithValue("v").Apply(m)
	printResult("with a value", m.Value(), describeResult(m.UnlockContext(ctx)))
	redsync.WithGenValueFunc(func() (string, error) { return "own", nil }).Apply(m)
	printResult("lock", describeError(m.Lock()), describeError(m.TryLock()))

	m = new(redsync.Redsync).NewMutex("k", redsync.WithRetryDelay(0))
	printResult("of a zero Redsync", m.Name(), describeError(m.Lock()), m.Until().IsZero())
	printResult("its calls", describeResult(callValid(m)), describeResult(m.Extend()), describeResult(m.Unlock()))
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
	for _, reply := range []any{int64(0), int64(1), 1, true, "OK"} {
		m := redsync.New(mockPool{mockConn{reply: reply}}).NewMutex("k", redsync.WithExpiry(time.Hour))
		printResult("reply", reply, describeError(m.Lock()), describeResult(m.Extend()), describeResult(m.Unlock()))
	}
}

// mockScripter has one reply for all scripts.
type mockScripter struct {
	goredis.Scripter
	reply *goredis.Cmd
}

func (m mockScripter) EvalSha(context.Context, string, []string, ...any) *goredis.Cmd { return m.reply }

func clientWithReply(reply any, err error) *redislock.Client {
	return redislock.New(mockScripter{reply: goredis.NewCmdResult(reply, err)})
}

func redislockZeroValues() {
	l := &redislock.Lock{}
	printResult("lock", l.Keys(), l.Token(), l.Metadata())
	for _, client := range []*redislock.Client{clientWithReply(int64(1), nil), clientWithReply(int64(-3), nil), clientWithReply(nil, goredis.Nil), clientWithReply(nil, errFromProgram)} {
		l := &redislock.Lock{Client: client}
		printResult("with a client", describeTTL(l), describeError(l.Refresh(ctx, time.Hour, nil)), describeError(l.Release(ctx)))
	}
}

func redislockReplies() {
	for _, client := range []*redislock.Client{clientWithReply(nil, nil), clientWithReply("OK", nil), clientWithReply(int64(1), nil), clientWithReply(nil, goredis.Nil)} {
		l, err := client.Obtain(ctx, "k", time.Hour, nil)
		printResult("cycle", describeError(err), describeError(l.Refresh(ctx, time.Hour, nil)), describeError(l.Release(ctx)))
	}
}
