package client

import (
	"context"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/lazy"
)

// pipeline is some requests that are sent together.
type pipeline struct {
	requests   []request
	done       chan struct{} // closed when each command has its reply
	doneOrSlow chan struct{} // closed with done, or after watchAfter if that is earlier
	slow       *time.Timer
	left       chan struct{} // closed finishWithin after a caller has stopped waiting
	leave      sync.Once
}

// watchAfter is how long a reply may take before its callers watch their lazy contexts.
const watchAfter = 10 * time.Millisecond

// wait returns when the pipeline has ended, or ctx has. It watches a lazy context only once the reply is
// late, so most of them never have to make their Done channel. That saves a sixth of a busy
// client's processor time.
func (p *pipeline) wait(ctx context.Context) {
	if lazy.Is(ctx) {
		<-p.doneOrSlow
	}
	select {
	case <-p.done:
		return
	default:
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		p.leave.Do(p.endLater)
	}
}

// endLater ends the pipeline's loneContext once its request has had time to finish.
func (p *pipeline) endLater() { time.AfterFunc(finishWithin, func() { close(p.left) }) }

// loneContext is the context of a pipeline with one request. It is like the result of Outlast, but counts
// from when the caller leaves, and does not watch the caller's context. go-redis asks for Done in every call, which
// would give a lazy context its channel. There is no deadline, since go-redis would close the connection at it.
type loneContext struct{ p *pipeline }

func (c loneContext) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c loneContext) Done() <-chan struct{}       { return c.p.left }
func (c loneContext) Value(key any) any           { return c.p.requests[0].ctx.Value(key) }

func (c loneContext) Err() error {
	select {
	case <-c.p.left:
		return c.p.requests[0].ctx.Err()
	default:
		return nil
	}
}

// end wakes the callers.
func (p *pipeline) end() {
	close(p.done)
	if p.slow.Stop() {
		close(p.doneOrSlow)
	}
}

// request is either some commands that are sent in order, or a Part of a shared command. It is not sent
// if ctx ends first.
type request struct {
	ctx  context.Context
	cmds []goredis.Cmder
	part *Part
}

// executor sends commands as the function execute does, through one particular client.
type executor func(ctx context.Context, cmds []goredis.Cmder, pipelined bool)

func (p *pipeline) send(execute executor, pipelined bool) {
	var cmds []goredis.Cmder
	var parts []*Part
	for _, r := range p.requests {
		switch {
		case cancelled(r.ctx, r.cmds):
		case r.part != nil:
			parts = append(parts, r.part)
		default:
			cmds = append(cmds, r.cmds...)
		}
	}
	var ctx context.Context = loneContext{p}
	// Detach the context, since no caller's context may end the requests of the other callers.
	if len(p.requests) > 1 {
		ctx = context.WithoutCancel(ctx)
		pipelined = true
	}
	cmds = append(cmds, mergeParts(ctx, parts)...)
	if len(cmds) > 0 {
		execute(ctx, cmds, pipelined)
	}
}

// cancelled reports whether ctx has ended, and gives its error to the commands then.
func cancelled(ctx context.Context, cmds []goredis.Cmder) bool {
	err := ctx.Err()
	if err != nil {
		setAll(cmds, err)
	}
	return err != nil
}

func setAll(cmds []goredis.Cmder, err error) {
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
}

// execute returns when each command has its reply or its error. If pipelined is set, even a single command is sent
// as a pipeline, so that it uses go-redis's separate pool for pipelines.
func execute(ctx context.Context, client goredis.UniversalClient, cmds []goredis.Cmder, pipelined bool) {
	cmds, wait := withWait(ctx, cmds)
	if wait != nil {
		defer failUnconfirmed(cmds, wait)
	}
	if len(cmds) == 1 && !pipelined {
		_ = client.Process(ctx, cmds[0])
		_ = cmds[0].Err() // wait for the reply, since the Process of an AsyncAutoPipeline does not
		return
	}
	pipe := client.Pipeline()
	_ = pipe.BatchProcess(ctx, cmds...)
	sent, err := pipe.Exec(ctx)
	if err != nil && !slices.ContainsFunc(sent, func(c goredis.Cmder) bool { return c.Err() != nil }) {
		setAll(sent, err) // go-redis gives the commands no error if the server refuses the connection
	}
}
