package fencing

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/distmutex/distmutex/backend"
)

// Source issues tokens for [Middleware]. All processes that contend for the keys may call it
// concurrently.
type Source interface {
	// Next returns a token for key, in the range from floor to backend.MaxToken. If one call for a
	// key returns before another begins, the later call gets a larger token. No two calls for a key
	// get the same token. Gaps are normal, so a repeated call or a lost answer does no harm.
	//
	// Next should return soon after ctx has ended. Middleware stops waiting for Next as soon as ctx
	// ends. Lock waits for a Source whose error wraps backend.ErrUnavailable, and returns any other
	// error.
	Next(ctx context.Context, key string, floor Token) (Token, error)
}

// Counter is a Source in memory, for backends and resources that end with the process. It uses one
// number for all keys, so its memory does not grow. The zero Counter returns 1 first.
type Counter struct {
	mu   sync.Mutex
	last Token
}

// NewCounter returns a Counter whose tokens are all larger than after. If the resource outlives the
// process, pass time.Now().UnixMicro(), so that tokens keep rising across a restart.
func NewCounter(after Token) *Counter {
	return &Counter{last: max(0, after)}
}

var errNoTokenLeft = errors.New("no token is left")

// Next returns the next number, or floor if that is larger. A floor outside 0 to backend.MaxToken
// is a *backend.InvalidError.
func (c *Counter) Next(ctx context.Context, _ string, floor Token) (Token, error) {
	if floor < 0 || floor > backend.MaxToken {
		return 0, &backend.InvalidError{Field: "floor", Reason: fmt.Sprintf("is %d, not in 0 to 2^53", floor)}
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last >= backend.MaxToken {
		return 0, errNoTokenLeft
	}
	c.last = max(c.last+1, floor)
	return c.last, nil
}
