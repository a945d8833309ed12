// Package redigo connects package redsync to github.com/gomodule/redigo. It is a module of its own,
// so that only its users require that client.
package redigo

import (
	"context"
	"errors"
	"strings"
	"time"

	redigo "github.com/gomodule/redigo/redis"

	"github.com/distmutex/distmutex/adapters/redsync/redis"
)

// Pool lends connections, as redigo's *Pool does.
type Pool interface {
	Get() redigo.Conn
	GetContext(ctx context.Context) (redigo.Conn, error)
}

// NewPool returns a pool that borrows a connection from lender for each request. Its waiters poll.
//
// As with the original, a context limits only the wait for a connection. The connection's own
// time-outs limit the request.
func NewPool(lender Pool) redis.Pool { return &pool{lender} }

type pool struct{ lender Pool }

func (p *pool) Get(ctx context.Context) (redis.Conn, error) {
	if ctx == nil {
		return conn{p.lender.Get()}, nil
	}
	borrowed, err := p.lender.GetContext(ctx)
	if err != nil {
		return nil, err
	}
	return conn{borrowed}, nil
}

type conn struct{ borrowed redigo.Conn }

func (c conn) Close() error { return c.borrowed.Close() }

func (c conn) Get(key string) (string, error) {
	return zeroIfNil(redigo.String(c.borrowed.Do("GET", key)))
}

func (c conn) Set(key, value string) (bool, error) { return c.set(key, value) }

func (c conn) SetNX(key, value string, expiry time.Duration) (bool, error) {
	return c.set(key, value, "NX", "PX", expiry.Milliseconds())
}

func (c conn) set(args ...any) (bool, error) {
	status, err := zeroIfNil(redigo.String(c.borrowed.Do("SET", args...)))
	return status == "OK", err
}

func (c conn) PTTL(key string) (time.Duration, error) {
	millis, err := zeroIfNil(redigo.Int64(c.borrowed.Do("PTTL", key)))
	return time.Duration(millis) * time.Millisecond, err
}

func (c conn) Eval(script *redis.Script, keysAndArgs ...any) (any, error) {
	if script.KeyCount >= 0 { // otherwise the caller has put the count first, as redigo allows
		keysAndArgs = redigo.Args{script.KeyCount}.Add(keysAndArgs...)
	}
	reply, err := c.borrowed.Do("EVALSHA", redigo.Args{script.Hash}.Add(keysAndArgs...)...)
	if err != nil && strings.HasPrefix(err.Error(), "NOSCRIPT") {
		reply, err = c.borrowed.Do("EVAL", redigo.Args{script.Src}.Add(keysAndArgs...)...)
	}
	return zeroIfNil(reply, err)
}

func (c conn) ScriptLoad(script *redis.Script) error {
	hash, err := redigo.String(c.borrowed.Do("SCRIPT", "LOAD", script.Src))
	if err != nil {
		return err
	}
	script.Hash = hash
	return nil
}

func zeroIfNil[T any](reply T, err error) (T, error) {
	if errors.Is(err, redigo.ErrNil) {
		return reply, nil
	}
	return reply, err
}
