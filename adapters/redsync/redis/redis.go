// Package redis is the interface between package redsync and a Redis client. The packages below it
// implement it for go-redis 9, go-redis 8 and redigo, and a program may implement it for another
// client.
package redis

import (
	"context"
	"time"
)

// Pool reaches one server. Get may be called concurrently.
type Pool interface {
	// Get returns a connection whose commands run under ctx.
	Get(ctx context.Context) (Conn, error)
}

// Conn sends commands for one goroutine. Its methods return a nil reply as the zero value, without
// an error.
type Conn interface {
	Get(name string) (string, error)
	Set(name string, value string) (bool, error)
	SetNX(name string, value string, expiry time.Duration) (bool, error)
	PTTL(name string) (time.Duration, error)

	// Eval runs a script, even if the server does not know it yet. An integer reply is an int64.
	// Package redsync treats a nil reply to one of its scripts as a failure of the server.
	Eval(script *Script, keysAndArgs ...any) (any, error)

	// ScriptLoad stores a script on the server, and sets its Hash.
	ScriptLoad(script *Script) error

	// Close gives the connection back to its pool.
	Close() error
}

// Script is a Lua script.
type Script struct {
	KeyCount int    // how many of the first arguments of Eval are keys
	Src      string // the text
	Hash     string // the SHA-1 of Src, in hexadecimal
}

// NewScript returns a Script with these fields.
func NewScript(keyCount int, src, hash string) *Script {
	return &Script{KeyCount: keyCount, Src: src, Hash: hash}
}
