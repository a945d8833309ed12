package client

import (
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"
)

// Together runs n calls concurrently, and pipelines their requests in rounds. The first pipeline
// has each call's first request, the next has any second requests, and so on. It returns when all
// calls have returned.
//
// A call must pass its context unchanged to Do or Share; with any other context, its request is
// sent separately. A call that blocks outside Do and Share delays the other calls.
func (c *Client) Together(ctx context.Context, n int, call func(ctx context.Context, i int)) {
	arrivals := make(chan *memberContext, n) // a nil element means that a call has returned
	members := make([]memberContext, n)
	for i := range members {
		m := &members[i]
		*m = memberContext{Context: ctx, client: c, arrivals: arrivals, answer: make(chan error, 1)}
		go func() {
			defer func() { arrivals <- nil }()
			call(m, i)
		}()
	}
	for n > 0 {
		round := make([]*memberContext, 0, n)
		for range n {
			if m := <-arrivals; m != nil {
				round = append(round, m)
			}
		}
		n = len(round)
		if n > 0 {
			err := c.Do(ctx, commandsOf(ctx, round)...)
			for _, m := range round {
				m.answer <- err
			}
		}
	}
}

// memberContext is the context that Together passes to each of the calls that it runs (its
// members).
type memberContext struct {
	context.Context
	client   *Client
	arrivals chan<- *memberContext
	answer   chan error

	// The request for the next shared pipeline is either in cmds or in part.
	cmds []goredis.Cmder
	part *Part
}

// memberOf returns ctx as a memberContext if it is the context of a call of c.Together, and
// otherwise nil.
func (c *Client) memberOf(ctx context.Context) *memberContext {
	if m, ok := ctx.(*memberContext); ok && m.client == c {
		return m
	}
	return nil
}

// send hands a request to Together, and waits until the shared pipeline has been answered. Do and
// Share use it when their context is a memberContext.
func (m *memberContext) send(cmds []goredis.Cmder, part *Part) error {
	m.cmds = cmds
	m.part = part
	m.arrivals <- m
	return <-m.answer
}

// commandsOf returns the commands of one round. It puts EVAL requests first, since they load
// scripts that the other requests may name only by hash.
func commandsOf(ctx context.Context, round []*memberContext) (cmds []goredis.Cmder) {
	var parts []*Part
	for _, m := range round {
		switch {
		case m.part != nil:
			parts = append(parts, m.part)
		case m.cmds[0].Name() == "eval":
			cmds = slices.Insert(cmds, 0, m.cmds...)
		default:
			cmds = append(cmds, m.cmds...)
		}
	}
	return append(cmds, mergeParts(ctx, parts)...)
}
